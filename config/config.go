// Package config holds cleave's configuration: one versioned YAML file, strictly decoded. It
// imports only config/strict of this module and reads nothing but the given file. config/kubelet,
// which reads the kubelet's configuration, is separate and not imported here.
//
// All defaults are in Default, all rules in Config.Validate, all keys in the schema of schema.go;
// example.yaml documents the same for users and is tested to be equal to Default.
package config

import (
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"syscall"
	"time"
)

// Version is the version of the file's format that this package knows.
const Version = 1

// DefaultPath is where the file is unless a flag says otherwise.
const DefaultPath = "/etc/cleave/config.yaml"

// maxFileBytes is the largest file that is read; a real one has 2 kB.
const maxFileBytes = 1 << 20

// ErrMissing says that there is no configuration file. It also is fs.ErrNotExist. An invalid file
// gives Faults instead.
var ErrMissing error = missingError{}

type missingError struct{}

func (missingError) Error() string        { return "config file does not exist" }
func (missingError) Is(target error) bool { return target == fs.ErrNotExist }

// Config is the whole configuration. It is a plain value; flags may overwrite fields after Load,
// followed by another Validate.
type Config struct {
	// Version is the version of the format; it must be given and be 1.
	Version int
	// Mode is cleave's role towards the kubelet. Default: cri.
	Mode Mode
	// Runtime is the container runtime behind cleave.
	Runtime Runtime
	// Listen is the socket for the kubelet.
	Listen Listen
	// Control is the socket for cleave's own commands.
	Control Control
	// StateDir is the folder for state that must survive a restart: an absolute path other than the
	// root directory; created if missing. One running cleave per folder. Default: /var/lib/cleave.
	StateDir string
	// Filesystems are the paths whose filesystems cleave watches.
	Filesystems Filesystems
	// Measure limits what measuring may cost.
	Measure Measure
	// Memory limits cleave's own memory.
	Memory Memory
	// Log is the format and level of cleave's log.
	Log Log
	// Metrics says where metrics are served besides the control socket.
	Metrics Metrics
	// CRIO is for mode crio, except that its token is used in every mode.
	CRIO CRIO
	// Reclaim says whether cleave itself frees space and evicts.
	Reclaim Reclaim
	// Images are options for images.
	Images Images
	// Limits are limits for what containers write.
	Limits Limits
	// Kube is what cleave reports to the cluster about this node's disks.
	Kube Kube
	// Snapshotter is the split snapshotter, a separate process.
	Snapshotter Snapshotter
}

// Mode is cleave's role towards the kubelet.
type Mode string

// The modes.
const (
	// ModeCRI: a proxy between the kubelet and the runtime.
	ModeCRI Mode = "cri"
	// ModeObserve: cleave reports and explains, and changes no answer.
	ModeObserve Mode = "observe"
	// ModeCRIO: a proxy that a kubelet takes for CRI-O, so that the kubelet itself sees and handles
	// two disks (docs/crio.md).
	ModeCRIO Mode = "crio"
)

// Runtime is the container runtime behind cleave.
type Runtime struct {
	// Endpoint is the runtime's CRI socket. cleave may start before it exists. Default:
	// unix:///run/containerd/containerd.sock.
	Endpoint Endpoint
	// Namespace is the containerd namespace that holds the kubelet's containers: letters, digits
	// and single . _ - between them, 76 bytes at most. Default: k8s.io.
	Namespace string
}

// Listen is the socket for the kubelet.
type Listen struct {
	// Endpoint is the socket that cleave creates. A missing folder is created with mode 0755 if
	// only root may write to its parent. It must differ from the other endpoints. Default:
	// unix:///run/cleave/cleave.sock; in mode crio unix:///run/crio/crio.sock, and no other is
	// possible there.
	Endpoint Endpoint
}

// CRIO are the additional settings of mode crio.
type CRIO struct {
	// NRIEndpoint is the runtime's socket for NRI plugins, by which containers' cgroups get names
	// that the kubelet measures. Default: unix:///run/nri/nri.sock.
	NRIEndpoint Endpoint
	// KubeletTokenFile is a file with a token for the kubelet's server: an absolute path. With
	// nodes/stats cleave checks whether the kubelet's summary shows the disks as they are. With
	// nodes/pods it knows the pods while the API server is away, in every mode. Empty means that
	// the kubelet's own credentials are tried, which is enough if the kubelet has a read-only port
	// or does not ask the API server. Default: empty.
	KubeletTokenFile string
	// CorrectEvictions evicts in the kubelet's place where it is about to evict the wrong pod, because its
	// figures of containers are up to a minute old in this mode. Default: false.
	CorrectEvictions bool
}

// Evicts says whether cleave evicts the pod that has caused a shortage, in place of any eviction of the kubelet.
func (r Reclaim) Evicts() bool { return r.Enabled && r.Evict }

// CorrectsEvictions says whether [CRIO.CorrectEvictions] is in effect. [Reclaim.Evicts] includes it.
func (c Config) CorrectsEvictions() bool {
	return c.Mode == ModeCRIO && c.CRIO.CorrectEvictions && !c.Reclaim.Evicts()
}

// Decides says whether cleave runs its controller, and so needs to know the pods at all times.
func (c Config) Decides() bool { return c.Reclaim.Enabled || c.CorrectsEvictions() }

// The sockets for the kubelet. The second is the only path at which the kubelet's cAdvisor looks
// for CRI-O (KSS-4).
const (
	listenDefault Endpoint = "/run/cleave/cleave.sock"
	listenCRIO    Endpoint = "/run/crio/crio.sock"
)

// Settle replaces a default by the value that fits the mode: that is the socket for the kubelet.
func (c *Config) Settle() {
	if c.Mode == ModeCRIO && c.Listen.Endpoint == listenDefault {
		c.Listen.Endpoint = listenCRIO
	}
}

// Control is the socket for cleave's own commands.
type Control struct {
	// Endpoint is the socket that cleave creates, for root only. It must differ from the other
	// endpoints. Default: unix:///run/cleave/control.sock.
	Endpoint Endpoint
}

// Filesystems are paths whose filesystems cleave watches. Paths are absolute and need not be
// mountpoints: the device that a path is on counts.
type Filesystems struct {
	// NodeFS is the kubelet's root directory, until a running kubelet names its own. Must be given.
	// Default: /var/lib/kubelet.
	NodeFS string
	// Logs is the folder of containers' logs, likewise. Must be given. Default: /var/log/pods.
	Logs string
	// ImageFS is where image layers are. Empty means the root folder of containerd's snapshotter,
	// which cleave detects. Default: empty.
	ImageFS string
	// ContainerFS is where writable layers are. Empty means the real location of the containers'
	// upper directories, which cleave detects. Default: empty.
	ContainerFS string
	// MinAvailablePercent and MinInodesFreePercent are the shares of its space and of its inodes below
	// which a filesystem is reported as short if the kubelet has no threshold for it: 0 to 99. No pod
	// is evicted for them. Defaults: 10 and 5.
	MinAvailablePercent, MinInodesFreePercent int
}

// Measure limits what measuring may cost.
type Measure struct {
	// Period is how often cleave checks which pods and containers are on the node, and the shortest
	// time between two measurements of a folder while something on its filesystem changes; a folder
	// whose pod or container writes is measured up to ten times as often, but at most once a
	// second. 1s or more, no upper limit. If measuring is slower than that, or MaxCorePercent is
	// reached, the real period is longer. Default: 10s.
	Period time.Duration
	// MaxCorePercent is how many percent of one processor core measuring may take on average, not
	// counting first figures, urgent ones and the slow refresh of all: 1 to 100. Default: 5.
	MaxCorePercent int
}

// Memory limits cleave's own memory.
type Memory struct {
	// LimitBytes is the soft limit that the Go runtime keeps its memory under, by collecting
	// garbage more often (GOMEMLIMIT); it does not stop cleave from taking more. In the file,
	// "limit" is a Kubernetes quantity. 32Mi or more; 0 means no limit. Default: 128Mi.
	LimitBytes int64
}

// Log is the format and level of cleave's log.
type Log struct {
	// Level is the lowest level that is logged: debug, info, warn or error. Default: info.
	Level string
	// Format is json, one object per line, or console, for reading. Default: json.
	Format string
}

// Metrics says where metrics are served besides the control socket.
type Metrics struct {
	// Address is a network address for Prometheus: IP:port, such as 127.0.0.1:9753 or [::1]:9753;
	// 0.0.0.0 means all addresses of this node. Every client that can reach it can read the
	// metrics, without a password. Empty means none. Default: empty.
	Address string
}

// Limits are limits for what containers write. The kernel enforces them: a process over its limit
// gets an error for lack of space, and no other container is affected.
type Limits struct {
	// WritableLayerBytes is the limit of each container's writable layer. In the file,
	// "writableLayer" is a Kubernetes quantity: 1Mi or more; 0 means none. It needs
	// Snapshotter.ProjectQuota, applies to containers created after that was set, and has no effect
	// in mode observe. Default: 0.
	WritableLayerBytes int64
	// FromPods applies a container's limit of ephemeral storage from its pod's specification, if it
	// is not above WritableLayerBytes. It needs Snapshotter.ProjectQuota, and Reclaim.Enabled,
	// which makes cleave read the pods. Default: false.
	FromPods bool
}

// Reclaim says whether cleave itself frees space, before the kubelet has to: by the kubelet's own
// settings (docs/reclaim.md).
type Reclaim struct {
	// Enabled turns it on; in mode observe cleave then only decides and records. Default: false.
	Enabled bool
	// Evict allows cleave to evict pods through the Kubernetes API if there is nothing else to
	// free. Default: false.
	Evict bool
	// StopPulls stops a pull for which the kubelet would evict pods. Garbage is deleted for pulls without it too.
	// It has no effect without Enabled. Default: true.
	StopPulls bool
	// SpareHostPathWriters evicts no pod for what it writes to a hostPath or a local volume. Such an eviction
	// frees nothing, but stops the writer while the other pods still fit. Default: false.
	SpareHostPathWriters bool
	// EvictBy is how a pod is ended: kubernetes, through the API server; or standalone, by cleave
	// itself through the runtime, for labs without an API server. Default: kubernetes.
	EvictBy EvictBy
	// KeepLogs keeps the last 64 KiB of each container's log when its pod is evicted, for the last
	// 120 such logs, in a file of 8 MiB in StateDir that only root may read: logs may hold secrets.
	// Default: false.
	KeepLogs bool
	// Leftovers deletes old termination messages, and after a day the downloads, snapshots and log
	// folders that have no owner. It needs Enabled. Default: false.
	Leftovers bool
	// HostFiles are the files of the host that may be deleted when their filesystem is short. It needs
	// Enabled. Default: none.
	HostFiles []HostFiles
	// Kubeconfig is the identity for the API server: an absolute path of a file with a service
	// account's token. Empty means the kubelet's identity. Default: empty.
	Kubeconfig string
}

// EvictBy is how a pod is ended.
type EvictBy string

// The ways.
const (
	// EvictByKubernetes: cleave calls the API server, and the kubelet ends the pod.
	EvictByKubernetes EvictBy = "kubernetes"
	// EvictStandalone: cleave stops the pod's sandbox through the runtime.
	EvictStandalone EvictBy = "standalone"
)

// Kube is what cleave reports to the cluster about this node's disks, and how it keeps new
// containers away from a full one (docs/kube.md). All of it needs Reclaim.Enabled. A disk counts as
// full once it is below a hard threshold, or a pod was evicted at a line of cleave's own to free
// space there, and for the kubelet's transition period afterwards.
type Kube struct {
	// Admission refuses containers (ResourceExhausted) while a disk is full, except for critical
	// and static pods and those that tolerate node.kubernetes.io/disk-pressure.
	// Mode cri only. Default: false.
	Admission bool
	// Conditions maintains a condition of the node for each filesystem, such as
	// CleaveImageFSPressure. Default: false.
	Conditions bool
	// StorageCondition maintains the node's condition CleaveStorageBroken. Unlike the other keys it
	// needs no reclaim. Default: false.
	StorageCondition bool
	// Events creates events for pods and for the node. Default: false.
	Events bool
	// Taint keeps new pods away from the node while a disk is full:
	// cleave-cri.github.io/disk-pressure:NoSchedule. Mode cri only; it needs Reclaim.Kubeconfig,
	// because a kubelet may not change its node's taints. Default: false.
	Taint bool
	// TaintStyle chooses another taint: "autoscaler" has a key that the Cluster Autoscaler does not
	// copy, and "soft" the effect PreferNoSchedule, which stops no DaemonSet. Default: empty.
	TaintStyle string
}

// Snapshotter is the split snapshotter (`cleave snapshotter`), which puts image layers on one
// filesystem and all writable data on another. Without roots it is not used.
type Snapshotter struct {
	// ImageRoot is the folder for image layers: an absolute path other than the root directory, not
	// inside ContainerRoot nor around it, without comma, colon and backslash, which overlayfs's
	// options can't hold. Given together with ContainerRoot. Default: empty.
	ImageRoot string
	// ContainerRoot is the folder for containers' writable layers, with the same rules. Default:
	// empty.
	ContainerRoot string
	// Database is the file that records where everything is: an absolute path. Its folder is
	// created if missing and also holds the lock and the ballast. It must be inside neither root
	// and should be on neither's filesystem: a full one would keep it from growing (CTD-66).
	// Default: /var/lib/cleave/snapshotter/metadata.db.
	Database string
	// Endpoint is the socket for containerd, created by the snapshotter, for root only. Default:
	// unix:///run/cleave/snapshotter.sock.
	Endpoint Endpoint
	// StatusEndpoint is the socket for `cleave snapshotter status`, for root only. Default:
	// unix:///run/cleave/snapshotter-status.sock.
	StatusEndpoint Endpoint
	// RequireMountpoints rejects roots that are not mount points themselves. Default: false,
	// because containers' layers may well be on the node's own filesystem; a root whose filesystem
	// is not mounted is detected anyway.
	RequireMountpoints bool
	// Namespaces are the containerd namespaces that are served; others are refused. Empty means
	// all. Default: k8s.io.
	Namespaces []string
	// RemapIDs maps user and group ids at the mount for pods with a user namespace. Without it
	// containerd copies the whole image for such a pod. Default: true.
	RemapIDs bool
	// ParallelUnpack lets containerd unpack layers of one image in parallel; their number is
	// containerd's max_concurrent_unpacks. Default: true.
	ParallelUnpack bool
	// SyncOnCommit writes the image filesystem to disk before a layer counts as unpacked, which
	// makes pulls slower. Without it a layer that a power cut may have damaged is unpacked again,
	// which containerd can't do with discard_unpacked_layers. Default: false.
	SyncOnCommit bool
	// MountOptions are added to each overlay mount, such as volatile; options that the snapshotter
	// sets itself are not allowed. Default: none.
	MountOptions []string
	// ProjectQuota gives each new writable layer a project ID, by which the kernel counts its usage
	// and can limit it. It needs ext4 or xfs with project quota below ContainerRoot; without it
	// nothing is limited, and the status says why. Default: false.
	ProjectQuota bool
	// UsageMaxAge is how old the figure for a layer in use may be before it is measured again: 1s
	// to 1h. While nothing changes on its filesystem it may be older. Default: 10s.
	UsageMaxAge time.Duration
	// DeletionsPerSecond is how many files and folders are deleted per second, so that clean-ups
	// leave the disk to the pods: 1 or more, 0 means no limit. Default: 20000.
	DeletionsPerSecond int
	// CleanupMaxPercent is how many percent of the folders in both roots one clean-up may delete;
	// beyond that it stops and waits for confirmation, because then something else is probably
	// wrong: 1 to 100. Default: 10.
	CleanupMaxPercent int
}

// Enabled says whether the split snapshotter is configured.
func (s Snapshotter) Enabled() bool { return s.ImageRoot != "" && s.ContainerRoot != "" }

// HasRoot reports whether a folder is one of the two roots. containerd names one of them if its pods use this snapshotter.
func (s Snapshotter) HasRoot(folder string) bool {
	return s.Enabled() && (path.Clean(folder) == path.Clean(s.ImageRoot) || path.Clean(folder) == path.Clean(s.ContainerRoot))
}

// Default returns the configuration with all defaults. It is valid.
func Default() Config {
	return Config{
		Version:     Version,
		Mode:        ModeCRI,
		Runtime:     Runtime{Endpoint: "/run/containerd/containerd.sock", Namespace: "k8s.io"},
		Listen:      Listen{Endpoint: listenDefault},
		Control:     Control{Endpoint: "/run/cleave/control.sock"},
		StateDir:    "/var/lib/cleave",
		Filesystems: Filesystems{NodeFS: "/var/lib/kubelet", Logs: "/var/log/pods", MinAvailablePercent: 10, MinInodesFreePercent: 5},
		Measure:     Measure{Period: 10 * time.Second, MaxCorePercent: 5},
		Memory:      Memory{LimitBytes: 128 << 20},
		Log:         Log{Level: "info", Format: "json"},
		CRIO:        CRIO{NRIEndpoint: "/run/nri/nri.sock"},
		Reclaim:     Reclaim{StopPulls: true, EvictBy: EvictByKubernetes},
		Snapshotter: Snapshotter{
			Database:           "/var/lib/cleave/snapshotter/metadata.db",
			Endpoint:           "/run/cleave/snapshotter.sock",
			StatusEndpoint:     "/run/cleave/snapshotter-status.sock",
			Namespaces:         []string{"k8s.io"},
			RemapIDs:           true,
			ParallelUnpack:     true,
			UsageMaxAge:        10 * time.Second,
			DeletionsPerSecond: 20_000,
			CleanupMaxPercent:  10,
		},
	}
}

//go:embed example.yaml
var example string

// Example returns the file to install: all keys with their defaults and explanations.
func Example() []byte { return []byte(example) }

// Load reads the file at path; missing keys have their defaults.
//
// Errors are ErrMissing if there is no such file, Faults (see errors.As) if it is invalid, and
// otherwise the reason why it could not be read.
func Load(path string) (Config, error) {
	data, err := read(path)
	if err != nil {
		return Config{}, err
	}
	return Parse(path, data)
}

func read(path string) ([]byte, error) {
	// Opening a named pipe would wait for a writer without O_NONBLOCK (fifo(7)).
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read config %q: %w", path, ErrMissing)
	}
	if err != nil {
		return nil, fmt.Errorf("read config: %w", err)
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("read config: %w", err)
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("read config %q: it is not a regular file (%s): give the path of one", path, info.Mode())
	}
	data, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read config: %w", err)
	}
	return data, nil
}
