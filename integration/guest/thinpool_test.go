package guest

import (
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/lab/guestnode"
)

// TestThinPool runs the test of package inside on a node whose pods use devmapper.
func TestThinPool(t *testing.T) {
	run, system := lab(t)
	course(t, run, system, "TestThinPool", guestnode.Options{
		Plain:     true,
		Configure: func(c *config.Config) { c.Snapshotter = config.Default().Snapshotter },
		Command: `
truncate -s 1G /mnt/images/data
truncate -s 16M /mnt/images/meta
modprobe -a loop dm_thin_pool
dmsetup create pool --table "0 2097152 thin-pool $(losetup -f --show /mnt/images/meta) $(losetup -f --show /mnt/images/data) 128 0"
cat >>/etc/containerd/config.toml <<-end
	[plugins.'io.containerd.cri.v1.images']
	snapshotter = "devmapper"
	[plugins.'io.containerd.snapshotter.v1.devmapper']
	pool_name = "pool"
	base_image_size = "128MB"
end
systemctl restart containerd
systemd-run --unit cleave --service-type notify /usr/local/bin/cleave serve
`,
	})
}
