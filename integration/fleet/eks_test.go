package fleet

import (
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/pelletier/go-toml/v2"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// What nodeadm does for containerd at each boot (awslabs/amazon-eks-ami, nodeadm/internal/containerd/config.go): it merges the
// NodeConfig's text into a template. If that text names no plugin of version 3, the template has version 2, and the result is
// replaced by what `containerd config migrate` makes of it.
const (
	nodeadmUnit = `[Unit]
Before=containerd.service
[Service]
Type=oneshot
ExecStart=/bin/sh -e /opt/nodeadm/boot
[Install]
WantedBy=multi-user.target
`
	nodeadmBoot = `cd /opt/nodeadm
install -D config.json /run/eks/nodeadm/config.json
install -D /dev/null /etc/eks/kubelet/environment
if grep -Eq 'io.containerd.cri.v1.(images|runtime)' config.json; then
	cp 3.toml /etc/containerd/config.toml
else
	cp 2.toml /etc/containerd/config.toml
	/usr/local/bin/containerd config migrate >migrated
	cp migrated /etc/containerd/config.toml
fi
`
	// The templates have what the lab's nodes need, and as on EKS no imports and no compressed layers.
	template2 = `version = 2
[plugins.'io.containerd.grpc.v1.cri']
sandbox_image = "images.test/sandbox:1"
restrict_oom_score_adj = true
registry.config_path = "/etc/containerd/certs.d:/etc/docker/certs.d"
containerd.discard_unpacked_layers = true
containerd.runtimes.runc = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = true}}
`
	template3 = `version = 3
[plugins.'io.containerd.cri.v1.images']
discard_unpacked_layers = true
pinned_images.sandbox = "images.test/sandbox:1"
registry.config_path = "/etc/containerd/certs.d:/etc/docker/certs.d"
[plugins.'io.containerd.cri.v1.runtime']
restrict_oom_score_adj = true
containerd.runtimes.runc = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = true}}
`
)

// merge adds the keys of one table to another, table by table.
func merge(into, from map[string]any) {
	for key, value := range from {
		a, isTable := into[key].(map[string]any)
		if b, ok := value.(map[string]any); ok && isTable {
			merge(a, b)
		} else {
			into[key] = value
		}
	}
}

// setNodeConfig gives a node the text of spec.containerd.config, and applies it.
func (n *node) setNodeConfig(t *testing.T, text string) {
	t.Helper()
	cache, err := json.Marshal(map[string]any{"spec": map[string]any{"containerd": map[string]any{"config": text}}})
	check(t, err)
	files := rootfs.Files{"/opt/nodeadm/config.json": {Content: string(cache)}, "/opt/nodeadm/boot": {Content: nodeadmBoot}, "/etc/systemd/system/nodeadm.service": {Content: nodeadmUnit}}
	for name, template := range map[string]string{"2.toml": template2, "3.toml": template3} {
		var all, given map[string]any
		check(t, toml.Unmarshal([]byte(template), &all))
		check(t, toml.Unmarshal([]byte(text), &given))
		merge(all, given)
		merged, err := toml.Marshal(all)
		check(t, err)
		files["/opt/nodeadm/"+name] = rootfs.File{Content: string(merged)}
	}
	check(t, n.Put(files))
	n.sh(t, "systemctl enable --now nodeadm; systemctl restart containerd")
}

// TestEKS follows cleave's advice on nodes whose containerd is configured as by nodeadm, and boots them again.
func TestEKS(t *testing.T) {
	r := charted{cluster: startCluster(t, nil)}
	cleave := build(t, filepath.Join(r.run.Dir(), "cleave"), "eks", runtime.GOARCH)
	example, err := os.ReadFile(chart + "/examples/eks-user-data.mime")
	check(t, err)
	const imports, table = "imports = [\"/etc/containerd/conf.d/*.toml\"]", "[plugins.'io.containerd.cri.v1.images']"
	contains(t, string(example), imports, strings.TrimSuffix(table, "]"))
	for name, version := range map[string]string{"2-2": "-2.2", "2-3-4": "-2.3.4", "2-4": ""} {
		t.Run(name, func(t *testing.T) {
			peers, err := bin.Get(t.Context(), t.Output(), "containerd"+version, "shim"+version)
			check(t, err)
			n := r.boot(t, kubeadm.NodeOptions{Name: "eks-" + name, Containerd: peers[0], Shim: peers[1], Disks: map[string]disk.Spec{"/mnt/scratch": {SizeBytes: 1 << 30}}})
			check(t, n.Put(rootfs.Files{
				"/usr/local/bin/cleave":   {From: cleave},
				"/etc/cleave/config.yaml": {Content: "version: 1\nsnapshotter: {imageRoot: /var/lib/cleave-images, containerRoot: /mnt/scratch}\n"},
			}))
			n.setNodeConfig(t, table)
			n.join(t)
			n.sh(t, "mkdir /var/lib/cleave-images; cleave snapshotter init")
			const install = "cleave install --yes --snapshotter split"
			refusal := func(parts ...string) {
				t.Helper()
				said, err := n.trySh(t, install)
				if contains(t, said, parts...); err == nil {
					t.Fatal("it was not refused")
				}
			}
			refusal("spec.containerd.config", imports, table)
			n.setNodeConfig(t, imports)
			refusal("nodeadm would convert both at the next boot", table)
			n.setNodeConfig(t, imports+"\n"+table)
			n.sh(t, install)
			reboot := func() {
				t.Helper()
				check(t, n.Reboot(t.Context()))
				n.until(t, "it has booted with cleave", kubeletUsesCleave)
				r.startsPod(t, n, "/mnt/scratch")
			}
			reboot()
			// With roots set by hand, nobody evicts for the disk of writable layers.
			const advice = "cleave install --containers /mnt/scratch --yes"
			contains(t, n.sh(t, "! cleave doctor && ! cleave status | grep UNDONE"), "no pod is evicted when the disk of writable layers is full", advice)
			n.sh(t, advice)
			reboot()
			n.sh(t, "cleave doctor; ! cleave status | grep UNDONE")
			r.kubectl(t, "delete node "+n.Name)
		})
	}
}
