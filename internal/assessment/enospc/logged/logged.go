// Package logged finds the causes of failures that a pod's status does not give: at the end of its container's log, and
// in the kubelet's journal.
package logged

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// tailBytes is how much of a log is read: enough for a stack trace of a thousand lines after the error.
	tailBytes = 128 << 10
	// The kubelet tries again at least every 5 min, and a large pull takes as long.
	journalSince = "-15min"
	// journalBytes is how much of that is read, which takes a fraction of a second.
	journalBytes = 2 << 20
)

// Causes are what the logs say has run out.
type Causes map[attempt]enospc.Resource

// attempt is a run of a container, or without one a stage of its pod.
type attempt struct {
	uid, container string
	stage          enospc.Stage
	number         int32
}

func attemptOf(p *kube.Pod, f enospc.Failure) attempt {
	if f.Stage != enospc.Run {
		return attempt{uid: p.UID, stage: f.Stage}
	}
	return attempt{p.UID, f.Container, f.Stage, f.Attempt}
}

// Read reads only for the failures without a cause. logs is the folder of the pods' logs; k may be nil.
func Read(ctx context.Context, pods []*kube.Pod, logs string, k *kubelet.Settings) Causes {
	causes, waiting := Causes{}, false
	for _, p := range pods {
		for _, f := range p.Failures {
			switch {
			case f.Lacks != "" || !f.Current(time.Now()) || ctx.Err() != nil:
			case f.Stage == enospc.Run:
				causes[attemptOf(p, f)] = enospc.InOutput(Output(logs, p, f))
			default:
				waiting = true
			}
		}
	}
	if waiting && k != nil {
		causes.readJournal(ctx, k.PID)
	}
	return causes
}

// Failures are those of some pods that are for lack of space and not long over: one for each pod, the proven ones first.
func (c Causes) Failures(pods []*kube.Pod, now time.Time) []enospc.Failure {
	byProof := map[bool][]enospc.Failure{}
	for _, p := range pods {
		var found enospc.Failure
		for _, f := range p.Failures {
			if f.Lacks == "" {
				f.Lacks = c[attemptOf(p, f)]
			}
			if f.Lacks != "" && f.Current(now) && !found.Proven() {
				found = f
			}
		}
		if found.Lacks != "" {
			byProof[found.Proven()] = append(byProof[found.Proven()], found)
		}
	}
	return slices.Concat(byProof[true], byProof[false])
}

// Output is the end of the log of the run that has failed. logs is the folder of the pods' logs.
func Output(logs string, p *kube.Pod, f enospc.Failure) string {
	return tail(logs, fmt.Sprintf("%s_%s_%s/%s/%d.log", p.Namespace, p.Name, p.UID, f.Container, f.Attempt))
}

// tail is the end of a file below a folder. A pod that mounts that folder can put links and FIFOs there.
func tail(folder, name string) string {
	root, err := os.OpenRoot(folder)
	if err != nil {
		return ""
	}
	defer root.Close() //nolint:errcheck // only read
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	text := make([]byte, tailBytes)
	n, _ := f.ReadAt(text, max(info.Size()-tailBytes, 0)) //nolint:errcheck // it may be shorter
	return string(text[:n])
}

// readJournal reads the lines of a kubelet's process. Its identity may not read the events that say the same.
func (c Causes) readJournal(ctx context.Context, pid int) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := exec.CommandContext(ctx, "journalctl", "--quiet", "--all", "--reverse", "--output=cat", "--since="+journalSince, fmt.Sprint("_PID=", pid))
	cmd.Env = []string{"SYSTEMD_COLORS=0"}
	if out, err := cmd.StdoutPipe(); err == nil && cmd.Start() == nil {
		c.scan(out)
		cancel()
		_ = cmd.Wait() //nolint:errcheck // what it has printed counts
	}
}

const quoted = `("(?:[^"\\]|\\.)*")`

var (
	// syncError matches the line with which the kubelet gives up on a pod for now, as text and as JSON (pkg/kubelet/pod_workers.go).
	syncError = regexp.MustCompile(`^(?:E\d{4} [^"]*\] |\{"ts":[^{]*"msg":)"Error syncing pod, skipping"`)
	errValue  = regexp.MustCompile(`(?: err=|,"err":)` + quoted)
	uidValue  = regexp.MustCompile(`(?: podUID=|,"podUID":)"([\w-]+)"`)
	podValue  = regexp.MustCompile(` pod="([\w./-]+)"|,"pod":\{"name":"([\w.-]+)","namespace":"([\w-]+)"`)
	step      = regexp.MustCompile(`with (CreatePodSandboxError|ErrImagePull): ` + quoted)
)

// SyncError is a line with which the kubelet gives up on a pod for now.
type SyncError struct {
	// Pod is namespace/name.
	UID, Pod string
	Stage    enospc.Stage
	Message  string
}

// ParseSyncError reads a line of the kubelet's log. ok is false for any other line.
func ParseSyncError(line string) (e SyncError, ok bool) {
	if !syncError.MatchString(line) {
		return e, false
	}
	value, uid := errValue.FindStringSubmatch(line), uidValue.FindStringSubmatch(line)
	if value == nil || uid == nil {
		return e, false
	}
	e = SyncError{UID: uid[1], Stage: enospc.Sandbox, Message: unquote(value[1])}
	if pod := podValue.FindStringSubmatch(line); pod != nil {
		e.Pod = cmp.Or(pod[1], pod[3]+"/"+pod[2])
	}
	if inner := step.FindStringSubmatch(e.Message); inner != nil {
		e.Message = unquote(inner[2])
		if inner[1] == "ErrImagePull" {
			e.Stage = enospc.Pull
		}
	}
	return e, true
}

// scan notes the last cause for each pod and stage, from lines with the newest first.
func (c Causes) scan(journal io.Reader) {
	lines := bufio.NewScanner(io.LimitReader(journal, journalBytes))
	lines.Buffer(nil, journalBytes)
	for lines.Scan() {
		line, ok := ParseSyncError(lines.Text())
		if !ok {
			continue
		}
		at := attempt{uid: strings.Clone(line.UID), stage: line.Stage}
		if _, newer := c[at]; !newer {
			c[at] = enospc.InError(line.Message)
		}
	}
}

func unquote(text string) string {
	text, _ = strconv.Unquote(text) //nolint:errcheck // then it gives no cause
	return text
}
