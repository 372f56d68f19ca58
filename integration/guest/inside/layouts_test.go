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
	// layOut turns a plain node into one of the platform, and starts it now and at each boot.
	layOut func(*testing.T)
	// socket is containerd's, service the unit of the kubelet.
	socket, service string
	// install are the arguments for cleave.
	install []string
	// usesCleave waits until the kubelet does.
	usesCleave func(*testing.T)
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
			layOut: layOutKubeadm, socket: containerdSocket, service: "kubelet.service", install: []string{"install", "--yes"}, usesCleave: configured,
			// The instance configuration keeps cleave's socket.
			reset: "cp " + plainKubeletConfig + " " + kubeadmConfig,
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

// A node as kubeadm lays it out: packages bring the unit and a drop-in, and kubeadm writes three
// files into the kubelet's root folder.
const (
	kubeadmConfig   = "/var/lib/kubelet/config.yaml"
	kubeadmInstance = "/var/lib/kubelet/instance-config.yaml"
	kubeadmFlags    = "/var/lib/kubelet/kubeadm-flags.env"

	kubeadmDropIn = `[Service]
Environment="KUBELET_CONFIG_ARGS=--config=` + kubeadmConfig + `"
EnvironmentFile=-` + kubeadmFlags + `
ExecStart=
ExecStart=/usr/local/bin/kubelet $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
`
)

func layOutKubeadm(t *testing.T) {
	t.Helper()
	run(t, "mv", "/etc/systemd/system/kubelet.service", "/usr/lib/systemd/system/")
	write(t, "/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf", kubeadmDropIn)
	run(t, "cp", plainKubeletConfig, kubeadmConfig)
	write(t, kubeadmInstance, "containerRuntimeEndpoint: "+containerdSocket+"\n")
	write(t, kubeadmFlags, "KUBELET_KUBEADM_ARGS=\"--hostname-override=guest\"\n")
	run(t, "systemctl", "add-wants", "multi-user.target", "containerd.service", "kubelet.service")
	run(t, "systemctl", "start", "kubelet")
}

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
