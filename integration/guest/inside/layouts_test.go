package inside

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// A layout is how a platform sets up the kubelet and containerd.
type layout struct {
	// layOut turns a plain node into one of the platform, and starts it now and at each boot. It is
	// nil if the platform itself has made the node.
	layOut func(*testing.T)
	// socket is containerd's, service the unit of the kubelet.
	socket, service string
	// install are the arguments for cleave.
	install []string
	// usesCleave waits until the kubelet does.
	usesCleave func(*testing.T)
	// rewrite is a script by which the platform writes the kubelet's files again, which must keep
	// cleave's socket; empty if it has none.
	rewrite string
	// reset is a script that sets the kubelet's endpoint back; empty if an install keeps it.
	reset string
}

func layouts() map[string]layout {
	configured := func(t *testing.T) { t.Helper(); kubeletUses(t, cleaveSocket) }
	return map[string]layout{
		"EKS": {
			layOut: layOutEKS, socket: containerdSocket, service: "kubelet.service", install: []string{"install", "--yes"}, usesCleave: configured,
			reset: "rm -r /etc/systemd/system/kubelet.service.d && systemctl daemon-reload",
		},
		"kubeadm": {
			socket: containerdSocket, service: "kubelet.service", install: []string{"install", "--yes"}, usesCleave: configured,
			rewrite: "kubeadm upgrade node phase kubelet-config && rm -r /etc/kubernetes/tmp",
			// The instance configuration keeps cleave's socket.
			reset: "sed -i 's|" + cleaveSocket + "|unix:///var/run/containerd/containerd.sock|' " + kubeadmConfig,
		},
		"k3s": {
			layOut: layOutK3s, socket: "unix://" + childSocket, service: "k3s.service", install: []string{"install", "--redirect", "--yes"}, usesCleave: through,
		},
	}
}

// plainKubeletConfig is the kubelet's file on a plain node.
const plainKubeletConfig = "/etc/kubernetes/kubelet.yaml"

// A node as EKS lays it out: at each boot, before the kubelet starts, nodeadm writes the kubelet's
// files from the node's user data.
const (
	eksEnvironment = "/etc/eks/kubelet/environment"
	eksConfig      = "/etc/kubernetes/kubelet/config.json"
	// atBoot has the files that are written at each boot.
	atBoot = "/opt/at-boot"

	eksKubeletUnit = `[Unit]
Description=Kubernetes Kubelet
Wants=containerd.service
After=containerd.service

[Service]
Slice=runtime.slice
EnvironmentFile=/etc/eks/kubelet/environment
ExecStart=/usr/local/bin/kubelet $NODEADM_KUBELET_ARGS
Restart=on-failure
RestartSec=5
KillMode=process
`
	atBootUnit = `[Unit]
Description=Write the kubelet's files and start it
After=network.target

[Service]
Type=oneshot
ExecStart=/bin/cp -rT ` + atBoot + ` /
ExecStart=/bin/systemctl --no-block start kubelet.service

[Install]
WantedBy=multi-user.target
`
)

func layOutEKS(t *testing.T) {
	t.Helper()
	var settings object
	if err := yaml.Unmarshal([]byte(read(t, plainKubeletConfig)), &settings); err != nil {
		t.Fatal(err)
	}
	text, err := json.MarshalIndent(settings, "", "    ")
	if err != nil {
		t.Fatal(err)
	}
	write(t, atBoot+eksConfig, string(text))
	write(t, atBoot+eksEnvironment, "NODEADM_KUBELET_ARGS=--hostname-override=guest --config="+eksConfig+"\n")
	write(t, "/etc/systemd/system/kubelet.service", eksKubeletUnit)
	write(t, "/etc/systemd/system/at-boot.service", atBootUnit)
	run(t, "systemctl", "enable", "--now", "at-boot")
}

// The files that kubeadm writes into the kubelet's root folder.
const (
	kubeadmConfig   = "/var/lib/kubelet/config.yaml"
	kubeadmInstance = "/var/lib/kubelet/instance-config.yaml"
	kubeadmFlags    = "/var/lib/kubelet/kubeadm-flags.env"
)

// useSocket points crictl and ctr to an endpoint.
func useSocket(t *testing.T, endpoint string) {
	t.Helper()
	t.Setenv("CONTAINER_RUNTIME_ENDPOINT", endpoint)
	t.Setenv("IMAGE_SERVICE_ENDPOINT", endpoint)
	t.Setenv("CONTAINERD_ADDRESS", strings.TrimPrefix(endpoint, "unix://"))
}

func write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}
