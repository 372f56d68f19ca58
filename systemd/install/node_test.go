package install_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

const (
	containerd = "unix:///run/containerd/containerd.sock"
	cleave     = "unix:///run/cleave/cleave.sock"
	stateDir   = "var/lib/cleave/install"
)

// shape is a node's files, and the result of an install.
type shape struct {
	want  endpoint.Shape
	files map[string]string
	// changed are the kubelet's files after the install.
	changed map[string]string
}

const kubeadmUnit = `[Unit]
Description=kubelet: The Kubernetes Node Agent
[Service]
ExecStart=/usr/bin/kubelet
Restart=always
`

const kubeadmDropIn = `# Note: This dropin only works with kubeadm and kubelet v1.11+
[Service]
Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
Environment="KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
ExecStart=
ExecStart=/usr/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
`

// settings have a comment, an unknown field and no newline at the end.
const settings = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n# keep me\nfutureField: {a: 1} # and me\n" +
	"containerRuntimeEndpoint: \"unix:///run/containerd/containerd.sock\"   # the runtime\nmaxPods: 110"

func shapes() map[string]shape {
	return map[string]shape{
		"kubeadm flags file": {
			endpoint.KubeadmFlags,
			map[string]string{
				"usr/lib/systemd/system/kubelet.service":                   kubeadmUnit,
				"usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf": kubeadmDropIn,
				"var/lib/kubelet/config.yaml":                              "kind: KubeletConfiguration\n",
				"var/lib/kubelet/kubeadm-flags.env":                        "KUBELET_KUBEADM_ARGS=\"--container-runtime-endpoint=unix:///run/containerd/containerd.sock --pod-infra-container-image=registry.k8s.io/pause:3.10\"\n",
				"etc/default/kubelet":                                      "KUBELET_EXTRA_ARGS=--v=2\n",
			},
			map[string]string{"var/lib/kubelet/kubeadm-flags.env": "KUBELET_KUBEADM_ARGS=\"--container-runtime-endpoint=unix:///run/cleave/cleave.sock --pod-infra-container-image=registry.k8s.io/pause:3.10\"\n"},
		},
		"kubeadm instance configuration": {
			endpoint.KubeadmInstance,
			map[string]string{
				"usr/lib/systemd/system/kubelet.service":                   kubeadmUnit,
				"usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf": kubeadmDropIn,
				"var/lib/kubelet/kubeadm-flags.env":                        "KUBELET_KUBEADM_ARGS=\"\"\n",
				"var/lib/kubelet/instance-config.yaml":                     "containerRuntimeEndpoint: \"unix:///run/containerd/containerd.sock\"\n",
				"var/lib/kubelet/config.yaml":                              settings,
			},
			map[string]string{
				"var/lib/kubelet/instance-config.yaml": "containerRuntimeEndpoint: \"unix:///run/cleave/cleave.sock\"\n",
				"var/lib/kubelet/config.yaml":          strings.Replace(settings, containerd, cleave, 1),
			},
		},
		"config file": {
			endpoint.File,
			map[string]string{
				"etc/systemd/system/kubelet.service": "[Service]\nExecStart=/opt/bin/kubelet \\\n  # the file\n  --config=/etc/kubernetes/kubelet.yaml \\\n  --kubeconfig /etc/kubernetes/kubeconfig\n",
				"etc/kubernetes/kubelet.yaml":        "kind: KubeletConfiguration\r\n# none is named\r\nmaxPods: 50",
			},
			map[string]string{"etc/kubernetes/kubelet.yaml": "kind: KubeletConfiguration\r\n# none is named\r\nmaxPods: 50\r\ncontainerRuntimeEndpoint: unix:///run/cleave/cleave.sock\r\n"},
		},
		"drop-in directory": {
			endpoint.DropIn,
			map[string]string{
				"etc/systemd/system/kubelet.service":            "[Service]\nExecStart=/usr/bin/kubelet --config=/etc/kubernetes/kubelet.yaml --config-dir=/etc/kubernetes/kubelet.conf.d\n",
				"etc/kubernetes/kubelet.yaml":                   settings,
				"etc/kubernetes/kubelet.conf.d/10-reserve.conf": "kind: KubeletConfiguration\napiVersion: kubelet.config.k8s.io/v1beta1\nsystemReserved: {memory: 1Gi}\n",
			},
			map[string]string{"etc/kubernetes/kubelet.conf.d/99-cleave.conf": "# Written by `cleave install`.\napiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\ncontainerRuntimeEndpoint: unix:///run/cleave/cleave.sock\n"},
		},
		"rke2 with an endpoint that is a path": {
			endpoint.K3s,
			map[string]string{
				"usr/local/lib/systemd/system/rke2-agent.service": "[Service]\nExecStart=/usr/local/bin/rke2 agent\n",
				"etc/rancher/rke2/config.yaml":                    "container-runtime-endpoint: /run/containerd/containerd.sock\n",
			},
			map[string]string{"etc/rancher/rke2/config.yaml": "container-runtime-endpoint: " + cleave + "\n"},
		},
		"k3s with an external containerd": {
			endpoint.K3s,
			map[string]string{
				"etc/systemd/system/k3s.service":          "[Service]\nEnvironmentFile=-/etc/default/%N\nExecStart=/usr/local/bin/k3s \\\n    server \\\n",
				"etc/rancher/k3s/config.yaml":             "# cluster\ntoken: secret\ncontainer-runtime-endpoint: /run/containerd/old.sock\n",
				"etc/rancher/k3s/config.yaml.d/50-r.yaml": "container-runtime-endpoint: unix:///run/containerd/containerd.sock # ours\nnode-label: [a=b]\n",
			},
			map[string]string{"etc/rancher/k3s/config.yaml.d/50-r.yaml": "container-runtime-endpoint: unix:///run/cleave/cleave.sock # ours\nnode-label: [a=b]\n"},
		},
		"hand-written unit": {
			endpoint.Unit,
			map[string]string{
				"etc/systemd/system/kubelet.service": "# by hand\n[Service]\n# was: --container-runtime-endpoint=unix:///run/crio/crio.sock\nExecStart=/usr/local/bin/kubelet --container-runtime-endpoint unix:///run/containerd/containerd.sock \\\n\t--register-node=true\n",
			},
			map[string]string{
				"etc/systemd/system/kubelet.service": "# by hand\n[Service]\n# was: --container-runtime-endpoint=unix:///run/crio/crio.sock\nExecStart=/usr/local/bin/kubelet --container-runtime-endpoint unix:///run/cleave/cleave.sock \\\n\t--register-node=true\n",
			},
		},
	}
}

// node is a shape on disk, with a systemctl that only records its calls.
type node struct {
	t        *testing.T
	root     string
	did      []string
	progress []string
	failAt   int // the number of the action that fails, from 1; 0 for none
	redirect bool
	onStep   func(title string)
	onAction func()
}

func newNode(t *testing.T, files map[string]string) *node {
	t.Helper()
	return newNodeAt(t, t.TempDir(), files)
}

func newNodeAt(t *testing.T, root string, files map[string]string) *node {
	t.Helper()
	n := &node{t: t, root: root}
	for name, text := range files {
		writeFile(t, filepath.Join(n.root, name), text)
	}
	for _, dir := range []string{"etc/systemd/system", "var/lib"} {
		if err := os.MkdirAll(filepath.Join(n.root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o640); err != nil {
		t.Fatal(err)
	}
}

var errInjected = errors.New("injected")

// Perform has the same effects on files as systemctl.
func (n *node) Perform(_ context.Context, a transaction.Action) error {
	n.did = append(n.did, a.String())
	if n.onAction != nil {
		n.onAction()
	}
	if len(n.did) == n.failAt {
		return fmt.Errorf("%s: %w", a, errInjected)
	}
	link := filepath.Join(n.root, systemd.AdminDir, "enabled~"+strings.Join(a.Args, " "))
	switch a.Verb {
	case install.VerbEnable:
		if err := os.Symlink("somewhere", link); !errors.Is(err, fs.ErrExist) {
			return err
		}
	case install.VerbDisable:
		if err := os.Remove(link); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (n *node) installer() install.Installer {
	return install.Installer{
		Place:     transaction.Place{Dir: filepath.Join(n.root, stateDir), Root: n.root},
		Performer: n,
		Tell: func(s string) {
			n.progress = append(n.progress, s)
			if n.onStep != nil {
				n.onStep(s)
			}
		},
	}
}

func (n *node) plan() install.Plan {
	n.t.Helper()
	p, err := install.Make(n.wish())
	if err != nil {
		n.t.Fatal(err)
	}
	return p
}

func (n *node) undo() install.Plan {
	n.t.Helper()
	p, err := n.installer().Undo(nil)
	if err != nil {
		n.t.Fatal(err)
	}
	return p
}

func (n *node) wish() install.Wish {
	n.t.Helper()
	f, err := endpoint.Find(n.root)
	if err != nil {
		n.t.Fatal(err)
	}
	dropIn := []byte("version = 3\n")
	w := install.Wish{
		Root: n.root, Mode: "cri", Kubelet: f, Endpoint: cleave, Runtime: "/run/containerd/containerd.sock",
		Executable: systemd.Executable,
		Setting: systemd.Setting{
			Listen: "/run/cleave/cleave.sock", Roots: []string{"/mnt/i", "/mnt/c"},
			SnapshotterSockets: []string{"/run/cleave/snapshotter.sock", "/run/cleave/snapshotter-status.sock"},
		},
		ConfigPath: "/etc/cleave/config.yaml", Example: []byte("version: 1\nmode: crio # which\n"),
		ContainerdUnit: "containerd.service", ContainerdPath: "/etc/containerd/conf.d/99-cleave-snapshotter.toml", ContainerdDropIn: dropIn,
	}
	if n.redirect {
		w.Redirect = &install.Redirect{
			From: "/run/containerd/containerd.sock", To: behind, Path: "/etc/containerd/conf.d/99-cleave-redirect.toml", DropIn: []byte("version = 3 # elsewhere\n"),
		}
		w.Runtime, w.Setting.Listen, w.Setting.FolderMode = behind, w.Redirect.From, "0711"
	}
	return w
}

// files is everything on the node except the journal's folder: contents, modes and links.
func (n *node) files() map[string]string {
	n.t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(n.root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(n.root, path)
		if err != nil {
			return err
		}
		if strings.HasPrefix(rel, "var/lib/cleave") {
			return nil
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		text := info.Mode().String() + " "
		switch {
		case info.Mode().IsRegular():
			content, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			text += string(content)
		case info.Mode()&fs.ModeSymlink != 0:
			to, err := os.Readlink(path)
			if err != nil {
				return err
			}
			text += to
		}
		out[rel] = text
		return nil
	})
	if err != nil {
		n.t.Fatal(err)
	}
	return out
}

func (n *node) same(want map[string]string, when string) {
	n.t.Helper()
	if d := cmp.Diff(want, n.files()); d != "" {
		n.t.Errorf("%s the node is not as it was (-want +got):\n%s", when, d)
	}
}

const behind = "/run/containerd/behind-cleave.sock"

func inOrder(t *testing.T, did []string, want ...string) {
	t.Helper()
	at := 0
	for _, w := range want {
		i := slices.Index(did[at:], w)
		if i < 0 {
			t.Errorf("%q is not done, or not after what comes before it, in:\n  %s", w, strings.Join(did, "\n  "))
			return
		}
		at += i + 1
	}
}

// modesOf takes the modes of files from a second tree, because a copied tree has different ones.
func modesOf(files, modes map[string]string) map[string]string {
	out := maps.Clone(files)
	for name, text := range files {
		mode, _, _ := strings.Cut(modes[name], " ")
		_, rest, _ := strings.Cut(text, " ")
		out[name] = mode + " " + rest
	}
	return out
}
