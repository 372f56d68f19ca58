package kubelet

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/config/strict"
	"github.com/cleave-cri/cleave/doctor"
)

// kubeadmInstanceFile is where kubeadm 1.34 and later record the node's runtime endpoint. An upgrade copies the endpoint
// into the kubelet's configuration, without a search for sockets (cmd/kubeadm/app/util/config/cluster.go).
const kubeadmInstanceFile = "/var/lib/kubelet/instance-config.yaml"

// kubeadmEndpoint returns the endpoint that kubeadm has recorded for a kubelet; empty if there is no record.
func (r Reader) kubeadmEndpoint(pid int) (string, error) {
	tree, err := r.rootOf(pid)
	if err != nil {
		return "", err
	}
	defer tree.close() //nolint:errcheck // only read
	text, _, err := tree.read(kubeadmInstanceFile, maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var instance struct {
		Endpoint string `yaml:"containerRuntimeEndpoint"`
	}
	err = yaml.Unmarshal(text, &instance)
	return instance.Endpoint, err
}

// Kubeadm warns if an upgrade by kubeadm would give the kubelet another runtime endpoint, or if kubeadm finds two runtimes.
//
// kubeadm searches for sockets in init, join and reset, and stops before any change if it finds two. So cleave's socket
// of mode crio beside containerd's harms no running node, and the passed check names the flag for those commands.
func Kubeadm(s Settings, f Facts) doctor.Result {
	var found []string
	runtimes := 0
	for _, socket := range f.Sockets {
		found = append(found, socket.Path)
		if !socket.ofModeCRIO() {
			runtimes++
		}
	}
	sockets := strings.Join(found, ", ")
	endpoint := cmp.Or(s.RuntimeEndpoint.Value, "unix:///PATH")
	switch {
	case f.Kubeadm && f.kubeadmErr != nil:
		return doctor.Warned(fmt.Sprintf("can't tell which endpoint its next upgrade gives the kubelet: read %s: %s", kubeadmInstanceFile, strict.Shown(f.kubeadmErr.Error())),
			"check that file; its containerRuntimeEndpoint should be "+strict.Shown(endpoint))
	case f.Kubeadm && upgradeChangesEndpoint(s, f):
		return doctor.Warned(fmt.Sprintf("its next upgrade changes the kubelet's endpoint from %s to %s", strict.Shown(endpoint), strict.Shown(f.kubeadmEndpoint)),
			fmt.Sprintf("to keep the endpoint, set containerRuntimeEndpoint to %s in %s", strict.Shown(endpoint), kubeadmInstanceFile))
	case len(found) < 2:
		return doctor.Passed("kubeadm has no two runtimes to choose from")
	case !f.Kubeadm:
		return doctor.Passed("not used here; it would find several runtimes: %s", sockets)
	case runtimes > 1:
		return doctor.Warned("finds several runtimes and refuses to choose: "+sockets,
			fmt.Sprintf("call it with --cri-socket %s, or write that as nodeRegistration.criSocket in its configuration", endpoint))
	}
	reason := fmt.Sprintf("its init, join and reset find cleave's socket beside the runtime's, so give them --cri-socket %s", endpoint)
	if f.kubeadmEndpoint == "" {
		reason += "; before an upgrade, set the node's annotation kubeadm.alpha.kubernetes.io/cri-socket to that endpoint"
	}
	return doctor.Passed("%s", reason)
}

// upgradeChangesEndpoint reports whether kubeadm has recorded another socket than the one in the kubelet's configuration
// file, which an upgrade rewrites. A flag or a drop-in overrides that file.
func upgradeChangesEndpoint(s Settings, f Facts) bool {
	if f.kubeadmEndpoint == "" || s.RuntimeEndpoint.From.Kind != File {
		return false
	}
	return withoutVar(SocketPath(f.kubeadmEndpoint)) != withoutVar(SocketPath(s.RuntimeEndpoint.Value))
}

// ofModeCRIO reports whether this is the socket at which cleave poses as CRI-O.
func (s Socket) ofModeCRIO() bool { return s.Path == crioSocket && s.Owner == "cleave" }
