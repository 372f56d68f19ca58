// Package enospc tells from a pod's status that it waits or has ended for lack of space, and whether a disk or a limit of
// the kernel has run out. It is pure, and builds for every system.
package enospc

import (
	"regexp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Resource is what has run out.
type Resource string

// The kernel reports the end of each of these as ENOSPC or EDQUOT, but that of Instances as EMFILE.
const (
	Disk       Resource = "space"
	Watches    Resource = "inotify watches"
	Instances  Resource = "inotify instances"
	Keys       Resource = "keys"
	KeyBytes   Resource = "bytes of keys"
	Mounts     Resource = "mounts"
	Cgroups    Resource = "cgroups"
	Namespaces Resource = "namespaces"
)

// Stage is how far a container has come.
type Stage string

// The stages. What is known of a failure in Run is only the container's own word.
const (
	Sandbox Stage = "sandbox"
	Pull    Stage = "pull"
	Start   Stage = "start"
	Run     Stage = "run"
)

// A failure counts for endedFor after its container has ended, or for restartedFor if that runs again.
const endedFor, restartedFor = time.Hour, 5 * time.Minute

// Failure is a container that waits, or has ended with an error. It has none of the message, which may be from its log.
type Failure struct {
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	Container string `json:"container"`
	Image     string `json:"image,omitempty"`
	Stage     Stage  `json:"stage"`
	// Lacks is empty if the status gives no cause, so that a log may.
	Lacks Resource `json:"lacks"`
	// EndedAt is zero for one that waits for its first start.
	EndedAt time.Time `json:"endedAt,omitzero"`
	// Attempt counts the runs before the one that has failed. Restarted says that the next one runs.
	Attempt   int32 `json:"attempt,omitempty"`
	Restarted bool  `json:"restarted,omitempty"`
}

// Current says that it is not long over.
func (f Failure) Current(now time.Time) bool {
	age := now.Sub(f.EndedAt)
	return f.EndedAt.IsZero() || age < restartedFor || age < endedFor && !f.Restarted
}

// Proven says that the runtime or the kubelet has reported the lack.
func (f Failure) Proven() bool { return f.Lacks != "" && f.Stage != Run }

// Text words a failure whose cause is known. It is safe to print.
func (f Failure) Text(now time.Time) string {
	var what string
	switch f.Stage {
	case Pull:
		what = "waits: the pull of " + f.Image + " has run out of "
	case Sandbox:
		what = "waits: its sandbox can't be set up for lack of "
	case Start:
		what = "could not start its container " + f.Container + " for lack of "
	default:
		what = "failed " + termtext.Roughly(max(now.Sub(f.EndedAt), 0).Seconds()) + " ago: the output of its container " + f.Container + " reports a lack of "
	}
	return termtext.Name(f.Namespace + "/" + f.Pod + " " + what + string(f.Lacks))
}

// Of reads the status of a pod's container. ok is false if all is well with it, or the cause is known to be another.
func Of(namespace, pod string, c corev1.ContainerStatus) (f Failure, ok bool) {
	f = Failure{Namespace: namespace, Pod: pod, Container: c.Name, Image: c.Image}
	if w := c.State.Waiting; w != nil && w.Reason != "CrashLoopBackOff" {
		switch f.Lacks = InError(w.Message); w.Reason {
		case "ContainerCreating", "PodInitializing":
			f.Stage = Sandbox
			return f, true
		case "ErrImagePull", "ImagePullBackOff":
			f.Stage = Pull
			return f, f.Lacks != "" || bareBackOff.MatchString(w.Message)
		}
		f.Stage = Start
		return f, f.Lacks != "" && (strings.HasPrefix(w.Reason, "CreateContainer") || w.Reason == "RunContainerError")
	}
	end := c.State.Terminated
	if end == nil {
		end = c.LastTerminationState.Terminated
	}
	if end == nil || end.ExitCode == 0 || end.FinishedAt.IsZero() {
		return f, false
	}
	if f.EndedAt, f.Attempt, f.Restarted = end.FinishedAt.Time, c.RestartCount, c.State.Running != nil; f.Restarted {
		f.Attempt--
	}
	if end.Reason == "StartError" || end.Reason == "ContainerCannotRun" {
		f.Stage, f.Lacks = Start, InError(end.Message)
		return f, f.Lacks != "" && !f.Restarted
	}
	f.Stage, f.Lacks = Run, InOutput(end.Message)
	return f, end.Reason == "Error"
}

const errno = `no space left on device|disk quota exceeded|inotify[^:]*: too many open files`

var (
	// bareBackOff is the message of a kubelet that does not repeat the cause.
	bareBackOff = regexp.MustCompile(`^Back-off pulling image "[^"]*"$`)
	// An error ends with its cause. Elsewhere the words may be those of a pod's author, in a command or a path.
	cause      = regexp.MustCompile(`(?i)(` + errno + `)(\n?: unknown|: exit status \d+|[\]\s])*$`)
	byRegistry = regexp.MustCompile(`(?i)unexpected (http )?status|server message`)
	anywhere   = regexp.MustCompile(`(?i)` + errno + `|\bENOSPC\b|fsnotify watcher: too many open files|inotify (watch|instance) limit reached`)
	// names are the parts of a message that say nothing about the call that has failed.
	names = regexp.MustCompile(`"[^"]*"|[^\s"]*/[^\s:]*`)
)

// InError is what an error of the runtime or the kubelet says has run out; empty if it is about something else.
func InError(message string) Resource {
	if !cause.MatchString(message) || byRegistry.MatchString(message) {
		return ""
	}
	return resourceIn(message)
}

// InOutput is [InError] for the last lines that a program has written.
func InOutput(text string) (last Resource) {
	for line := range strings.Lines(text) {
		if anywhere.MatchString(line) {
			last = resourceIn(line)
		}
	}
	return last
}

// fileCall matches the calls that need room on a disk, even on the way to a mount.
var fileCall = regexp.MustCompile(`\b(write|mkdir|open|symlink|link|rename|sync|close|mknod|copy_file_range)(at2?)?\b`)

func resourceIn(message string) Resource {
	words := strings.ToLower(names.ReplaceAllString(message, ""))
	switch has := func(word string) bool { return strings.Contains(words, word) }; {
	case has("too many open files"), has("instance limit"):
		return Instances
	case has("inotify"), has("file watchers"):
		return Watches
	case has("session key"), has("keyring"):
		return Keys
	case strings.Contains(message, "mkdir /sys/fs/cgroup/"):
		return Cgroups
	case fileCall.MatchString(words):
	case has("unshare"), has("new namespace"):
		return Namespaces
	case has("error mounting"), has("mount(2)"): // not the mount of an overlay, which writes to its disk
		return Mounts
	}
	return Disk
}
