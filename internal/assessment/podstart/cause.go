package podstart

import (
	"regexp"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
)

// Cause says where the reason for a wait lies.
type Cause int

// The causes.
const (
	// NoError means that nothing has failed yet.
	NoError Cause = iota
	// Unknown means that the error is none of the others.
	Unknown
	// NoSpace means that a disk or a limit of the kernel has run out.
	NoSpace
	// SandboxImage means that the image of all sandboxes is missing, and can't be pulled.
	SandboxImage
	// Image means that the node's copy of an image is damaged, or is for another processor.
	Image
	// Store means that containerd's database lists a snapshot or blob that is gone, or lacks one that is there.
	Store
	// Storage means that a filesystem or containerd's store has failed in another way.
	Storage
	// Network means that the pod network or a registry has failed.
	Network
	// Specification means that the pod names something that does not exist, or that it may not have.
	Specification
)

// stage is the part of a start that has failed.
type stage int

const (
	// anyStage matches each of the others.
	anyStage stage = iota
	// sandboxStage makes the pod's directories and its sandbox, which is much the same for all pods.
	sandboxStage
	// volumeStage mounts the pod's volumes.
	volumeStage
	// containerStage pulls the pod's images, and starts its containers.
	containerStage
)

var (
	// names matches what a pod's author may have chosen: a text in quotes.
	names = regexp.MustCompile(`"[^"]*"`)
	// ofSandbox includes the errors of a container whose sandbox has died.
	ofSandbox = regexp.MustCompile(`(?i)(create|start|generate|reserve|get) (pod )?sandbox|sandbox (image|container)|pod data directories|log directory|` +
		`network is not ready|cgroups exist|namespace path: lstat|shim task: ttrpc: closed|^mkdir /`)
	// ofMounting matches the errors of a node that can't mount even a tmpfs, which nearly each pod needs for its token.
	ofMounting = regexp.MustCompile(`mount failed: exec: |-t tmpfs`)
	ofVolume   = regexp.MustCompile(`^(MountVolume|MapVolume|AttachVolume|Unable to attach or mount)`)
)

// causes is searched from the top. The words of a row count only in its stage.
var causes = [...]struct {
	cause Cause
	stage stage
	words *regexp.Regexp
}{
	{NoError, containerStage, regexp.MustCompile(`pull QPS exceeded`)},
	{Storage, anyStage, regexp.MustCompile(`(?i)input/output error|structure needs cleaning|stale (nfs )?file handle|bad message$`)},
	{Storage, volumeStage, regexp.MustCompile(`mkdir \S+: read-only file system`)},
	{Specification, volumeStage, regexp.MustCompile(``)},
	{Store, anyStage, regexp.MustCompile(`(?i)content digest \S+ not found|blob \S+ expected at|blob not found|snapshot \S+ (does not exist|already exists)|` +
		`missing parent|/snapshots/\d+\S*: no such file`)},
	{Image, anyStage, regexp.MustCompile(`(?i)exec format error|failed to extract layer|wrong diff id`)},
	// containerd runs that program for its default profile, whatever the pod asks for.
	{Unknown, anyStage, regexp.MustCompile(`apparmor_parser|load apparmor profile`)},
	{SandboxImage, sandboxStage, regexp.MustCompile(`(?i)failed to get sandbox image|failed to pull`)},
	{Specification, sandboxStage, regexp.MustCompile(`(?i)no runtime for|/proc/sys/|seccomp|apparmor|sethostname|FQDN|file name too long|bandwidth annotations|` +
		`memory limit too low|memory cgroup|/sys/fs/cgroup/memory/|user ?namespace|userns|idmap`)},
	{Network, anyStage, regexp.MustCompile(`(?i)network is not ready|setup network for sandbox|resolv\.conf|dial (tcp|udp)|tls: |TLS handshake|x509: |too many requests|status.*: 5\d\d`)},
	{Specification, containerStage, regexp.MustCompile(`(?i)failed to resolve (reference|image)|pull access denied|unauthorized|no match for platform|invalid reference format|` +
		`pull policy of never|^back-off pulling image ""$|(secret|configmap)s? "" not (found|registered)|couldn't find key|missing value for|runAsNonRoot|` +
		`executable file not found|exec: "": |error mounting|not a directory|PostStartHook|no (users|groups) found|no command specified|seccomp|apparmor|memory limit too low`)},
	{Storage, anyStage, regexp.MustCompile(`(?i)read-only file system|snapshot|rootfs|overlay|\bbolt|invalid database|/io\.containerd\.(content|metadata|grpc)|` +
		`pod data directories|log directory|/var/log/pods/`)},
}

func (w Wait) withoutNames() string { return names.ReplaceAllString(w.Error, `""`) }

func (w Wait) stage() stage {
	switch text := w.withoutNames(); {
	case ofMounting.MatchString(text):
		return sandboxStage
	case ofVolume.MatchString(text):
		return volumeStage
	case ofSandbox.MatchString(text):
		return sandboxStage
	}
	return containerStage
}

// AtSandbox reports whether the pod has failed before anything of its own was needed. The next pod will fail in the same way.
func (w Wait) AtSandbox() bool { return w.stage() == sandboxStage }

// Cause reads the error.
func (w Wait) Cause() Cause {
	if w.Error == "" {
		return NoError
	}
	if enospc.InError(w.Error) != "" {
		return NoSpace
	}
	text, failed := w.withoutNames(), w.stage()
	for _, c := range &causes {
		if (c.stage == anyStage || c.stage == failed) && c.words.MatchString(text) {
			return c.cause
		}
	}
	return Unknown
}
