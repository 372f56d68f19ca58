package kubelet

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Facts are what the checks need to know in addition to the kubelet's settings. A nil fact is
// unknown, and nothing is concluded from it.
type Facts struct {
	// Mode is the mode that cleave is configured for: cri, crio or observe.
	Mode string
	// Socket is the CRI socket that cleave creates in that mode.
	Socket string
	// NoInstall says that `cleave install` can't work on the node.
	NoInstall bool

	// NodeFS, ImageFS and Logs are the filesystems of the kubelet's root folder, of images, and of
	// its pod logs.
	NodeFS, ImageFS, Logs *Disk

	// WrongLayout says why a kubelet in mode crio can't handle the node's disks; empty if it can.
	WrongLayout string
	// WrongSummary says how this kubelet's summary has shown that it can't handle two disks; empty if it has not.
	WrongSummary, WrongSummaryRemedy string

	// SameMounts says whether the kubelet sees the same mounts as this process.
	SameMounts *bool
	// VarRunIsRun says whether /var/run leads to /run in the kubelet's view.
	VarRunIsRun *bool
	// RunsCRIO lists the running CRI-O processes.
	RunsCRIO []int
	// Sockets are the sockets from kubeadm's list that answer.
	Sockets []Socket
	// Kubeadm says whether kubeadm is used on this node.
	Kubeadm bool
	SELinux SELinux

	// kubeadmEndpoint is the runtime endpoint that kubeadm has recorded in a file.
	kubeadmEndpoint string
	// kubeadmErr is why that file can't be read; nil if there is none.
	kubeadmErr error
}

// Disk has the properties of a filesystem that matter for thresholds.
type Disk struct {
	// Device identifies the filesystem.
	Device string
	// CapacityBytes is the total size.
	CapacityBytes uint64
	// AttainableBytes is what is available when the filesystem is empty: the capacity without the
	// blocks reserved for root, which the kubelet counts as not available (OBS-4).
	AttainableBytes uint64
	// Inodes is how many it can have; nil if there is not a limit, as on btrfs.
	Inodes *uint64
}

// Socket is a unix socket on which a program answers.
type Socket struct {
	Path string
	// Owner is the program that listens, or the socket unit for which systemd does. It is "cleave" for
	// cleave's own unit, too, and empty if unknown.
	Owner string
}

// SELinux is the visible state of SELinux.
type SELinux struct {
	Enabled, Enforcing bool
	// Labels are the labels of cleave's files, compared with the runtime's.
	Labels []Label
}

// Label is the SELinux label of a path, and that of its model, a path that is used in the same way
// and has the right label.
type Label struct {
	Path, Label       string
	Model, ModelLabel string
	// Err is why they could not be read, or nil.
	Err error
}

// KubeadmSockets are the sockets that kubeadm v1.37 looks for if none is configured
// (cmd/kubeadm/app/constants/constants_unix.go). If two answer it refuses to run.
func KubeadmSockets() []string {
	return []string{"/var/run/containerd/containerd.sock", crioSocket, "/var/run/cri-dockerd.sock"}
}

// crioSocket is where cAdvisor asks for CRI-O's storage; it can't be configured (KSS-4).
const crioSocket = "/var/run/crio/crio.sock"

// UsesKubeadm says whether kubeadm is or was used below root, usually "/".
func UsesKubeadm(root string) bool {
	for _, trace := range []string{"usr/bin/kubeadm", "usr/local/bin/kubeadm", "opt/bin/kubeadm", "var/lib/kubelet/kubeadm-flags.env"} {
		if _, err := os.Stat(filepath.Join(root, trace)); err == nil {
			return true
		}
	}
	return false
}

// Surroundings checks a kubelet's environment: its mounts, /var/run in its view, kubeadm's record,
// and whether a CRI-O runs. Facts that can't be determined stay nil.
func (r Reader) Surroundings(ctx context.Context, pid int, f *Facts) {
	theirs, err := os.Readlink(r.path(strconv.Itoa(pid), "ns", "mnt"))
	ours, ownErr := os.Readlink(r.path("self", "ns", "mnt"))
	if err == nil && ownErr == nil {
		f.SameMounts = new(theirs == ours)
	}
	run, err := r.statInRoot(pid, "/run")
	varRun, varErr := r.statInRoot(pid, "/var/run")
	if err == nil && (varErr == nil || errors.Is(varErr, fs.ErrNotExist)) {
		f.VarRunIsRun = new(varErr == nil && os.SameFile(run, varRun))
	}
	if pids, err := r.Named(ctx, "crio"); err == nil {
		f.RunsCRIO = pids
	}
	f.kubeadmEndpoint, f.kubeadmErr = r.kubeadmEndpoint(pid)
}

// LookSELinux reads whether SELinux is on, and the labels of paths (key) and of their models
// (value). mount is the mountpoint of its file system, /sys/fs/selinux.
func LookSELinux(mount string, models [][2]string) SELinux {
	enforce, err := os.ReadFile(filepath.Join(mount, "enforce"))
	if err != nil {
		return SELinux{}
	}
	out := SELinux{Enabled: true, Enforcing: strings.TrimSpace(string(enforce)) == "1"}
	for _, pair := range models {
		l := Label{Path: pair[0], Model: pair[1]}
		if l.Label, l.Err = labelOf(l.Path); l.Err == nil {
			l.ModelLabel, l.Err = labelOf(l.Model)
		}
		if errors.Is(l.Err, fs.ErrNotExist) {
			continue // not created yet
		}
		out.Labels = append(out.Labels, l)
	}
	return out
}
