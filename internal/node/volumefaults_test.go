package node

import (
	"errors"
	"os"
	"testing"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

func TestVolumesOnDisksOfFstab(t *testing.T) {
	t.Parallel()
	host := Host{Root: t.TempDir(), Mounts: fsstats.MountTable{
		{Mountpoint: "/", Root: "/", Type: "ext4", Device: fsstats.Device{Minor: 1}},
		{Mountpoint: "/mnt/there", Root: "/", Type: "ext4", Device: fsstats.Device{Minor: 2}},
		{Mountpoint: "/mnt/away/own", Root: "/", Type: "ext4", Device: fsstats.Device{Minor: 3}},
	}}
	const fstab = "a / ext4 defaults\nb /mnt/there/ ext4 defaults\nc /mnt/away ext4 nofail 0 2\n#d /mnt/old ext4 defaults\ne /mnt/rare ext4 ro,noauto\nf none swap sw\n"
	if err := errors.Join(os.Mkdir(host.Root+"/etc", 0o755), os.WriteFile(host.Root+"/etc/fstab", []byte(fstab), 0o600)); err != nil {
		t.Fatal(err)
	}
	for folder, want := range map[string]string{"/mnt/away/pv": "/mnt/away", "/mnt/away/own/pv": "", "/mnt/there/pv": "", "/mnt/old/pv": "", "/mnt/rare/pv": "", "/srv/pv": ""} {
		s := State{Host: host, Ledger: Ledger{{
			Key: index.Key{Kind: owners.Volume}, Folder: folder, Device: host.Mounts.Of(folder).Device, Owner: &Owner{}, Part: &index.PartView{Figure: &index.Figure{Bytes: 5 << 20}},
		}}}
		got := ""
		for _, v := range s.unmounted() {
			got += v.Mountpoint
		}
		if got != want {
			t.Errorf("%s lacks the mount %q, want %q", folder, got, want)
		}
	}
}
