package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/enospc/logged"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
)

// inErrorLines matches each of the kubelet's errors that matter here, and few other lines.
var inErrorLines = regexp.MustCompile(`Error syncing pod|nestedpendingoperations|Failed to \w+ lease`)

// suspects are the pods that have a directory and no running container, as routine checks remember them.
type suspects struct {
	// since has the time at which each was first seen so, by UID.
	since map[string]time.Time
	// errors are those of the last reading of the kubelet's log, by UID.
	errors map[string]startError
	readAt time.Time
	// hasLog says that this reading has found lines of the kubelet.
	hasLog bool
	// timedOut says that this reading has not ended in time.
	timedOut bool
	// apiServerError is [detect.Health.APIServerError] by this reading.
	apiServerError string
}

// startError is the newest error of the kubelet about a pod.
type startError struct {
	pod, text string
	// first and last are the times of its oldest and newest error.
	first, last time.Time
}

// findWaitingPods lists the pods that have not started. Their status has the errors of containers. Those of sandboxes and
// volumes are only in the kubelet's log, which also serves where the pods are unknown.
func (k *check) findWaitingPods(ctx context.Context) {
	for _, c := range k.state.Workloads.Containers {
		if !c.Running {
			continue
		}
		k.found.Running++
		if c.CreatedAt.After(k.lastStart) {
			k.lastStart = c.CreatedAt
		}
	}
	k.found.LastStart = k.lastStart
	if k.kubelet == nil {
		return
	}
	pods := k.node.Pods()
	known := pods.All()
	isListed := slices.ContainsFunc(pods.Sources, func(s kube.SourceState) bool {
		return s.Name == kube.SourceAPIServer && s.AsOf != nil && s.Problem == ""
	})
	if k.needsLog(known, isListed) {
		k.readKubeletLog(ctx)
	}
	k.found.KubeletLogUnread = k.suspects.timedOut
	k.found.APIServerError = k.suspects.apiServerError
	if len(known) == 0 && !isListed {
		k.found.Waiting = k.waitingByLog()
		return
	}
	for _, p := range known {
		if wait := k.waitOf(ctx, p.Pod); wait != nil {
			k.found.Waiting = append(k.found.Waiting, *wait)
		}
	}
}

// readKubeletLog replaces what is known from the kubelet's log.
func (k *check) readKubeletLog(ctx context.Context) {
	log, err := k.journalSince(ctx, fmt.Sprint("_PID=", k.kubelet.PID), time.Now().Add(-podstart.RetryWithin), inErrorLines)
	k.suspects.errors = startErrors(log, time.Now())
	k.suspects.hasLog = err == nil
	k.suspects.timedOut = errors.As(err, new(silenceError))
	k.suspects.apiServerError = apiServerError(log, time.Now())
	k.suspects.readAt = time.Now()
}

// needsLog reports whether the kubelet's log may have an error that is not known otherwise. isListed says that
// the API server has listed the pods.
func (k *check) needsLog(known []kube.Known, isListed bool) bool {
	hasSuspect := k.updateSuspects()
	switch {
	case k.depth == Thorough:
		return true
	case time.Since(k.suspects.readAt) < logRest:
		return false
	case k.suspects.apiServerError != "", k.suspects.timedOut:
		return true
	case isListed:
		return slices.ContainsFunc(known, func(p kube.Known) bool { return p.Pod.Wait != nil && p.Pod.Wait.Error == "" })
	}
	return hasSuspect
}

// updateSuspects reports whether a pod without a running container is new, or is known to fail.
func (k *check) updateSuspects() (found bool) {
	before := k.suspects.since
	k.suspects.since = map[string]time.Time{}
	for _, pod := range k.state.Folders.Pods {
		if k.runs(pod.UID) {
			continue
		}
		since, wasSuspect := before[pod.UID]
		if !wasSuspect {
			since = time.Now()
		}
		k.suspects.since[pod.UID] = since
		isNew := wasSuspect && time.Since(since) < podstart.RetryWithin // most pods have started by the second check
		found = found || isNew || k.suspects.errors[pod.UID].text != ""
	}
	return found
}

func (k *check) runs(uid string) bool {
	return slices.ContainsFunc(k.state.Workloads.Of(uid).Containers, func(c node.Container) bool { return c.Running })
}

// waitOf completes what a pod's status says; nil if the pod does not wait.
func (k *check) waitOf(ctx context.Context, pod *kube.Pod) *podstart.Wait {
	if pod.Wait == nil {
		return k.failedExec(ctx, pod)
	}
	wait := *pod.Wait
	if logged, ok := k.currentError(pod.UID); ok && wait.Error == "" {
		wait.Error = logged.text
	}
	hasSandbox := slices.ContainsFunc(k.state.Workloads.Of(pod.UID).Sandboxes, func(s node.Sandbox) bool { return s.Ready })
	wait.NoSandbox = k.suspects.hasLog && wait.Error == "" && !hasSandbox
	if wait.NoSandbox && wait.Since.Before(k.kubelet.Started) {
		wait.Since = k.kubelet.Started
	}
	return &wait
}

// execError matches the only line in the log of a container whose program the kernel has refused to run.
var execError = regexp.MustCompile(`^\S+ stderr F (exec \S+: (?:exec format error|input/output error))\n$`)

// failedExec returns the wait of a pod whose container has ended before its program began. runc reports that as an exit.
func (k *check) failedExec(ctx context.Context, pod *kube.Pod) *podstart.Wait {
	logs := cmp.Or(k.state.Folders.LogRoot, k.cfg.Filesystems.Logs)
	for _, f := range pod.Failures {
		if k.depth == Routine || f.Stage != enospc.Run || f.Restarted || time.Since(f.EndedAt) > podstart.RetryWithin {
			continue
		}
		output, _ := probe(ctx, &k.probes, "pod's log", func() (string, error) { return logged.Output(logs, pod, f), nil }) //nolint:errcheck // then it says nothing
		if match := execError.FindStringSubmatch(output); match != nil {
			return &podstart.Wait{Pod: pod.String(), Image: f.Image, Since: f.EndedAt, Error: match[1]}
		}
	}
	return nil
}

// waitingByLog goes by the kubelet's errors alone. A pod without a directory was deleted, unless its error is brand new.
func (k *check) waitingByLog() (waits []podstart.Wait) {
	const brandNew = 30 * time.Second
	for _, uid := range slices.Sorted(maps.Keys(k.suspects.errors)) {
		logged, isCurrent := k.currentError(uid)
		_, isSuspect := k.suspects.since[uid]
		cantMakeDirectory := strings.Contains(logged.text, "mkdir") && time.Since(logged.last) < brandNew
		if isCurrent && !k.runs(uid) && (isSuspect || cantMakeDirectory) {
			waits = append(waits, podstart.Wait{Pod: logged.pod, Since: logged.first, Error: logged.text})
		}
	}
	return waits
}

// currentError returns a pod's newest error, unless the pod has come further since.
func (k *check) currentError(uid string) (_ startError, ok bool) {
	logged, ok := k.suspects.errors[uid]
	own := k.state.Workloads.Of(uid)
	hasNewSandbox := slices.ContainsFunc(own.Sandboxes, func(s node.Sandbox) bool { return s.Ready && s.CreatedAt.After(logged.last) })
	hasNewContainer := slices.ContainsFunc(own.Containers, func(c node.Container) bool { return c.CreatedAt.After(logged.last) })
	return logged, ok && time.Since(logged.last) < podstart.RetryWithin && !hasNewSandbox && !hasNewContainer
}

var (
	// volumeError matches the line for a volume that can't be set up (pkg/volume/util/nestedpendingoperations).
	volumeError = regexp.MustCompile(`^E\d{4} [^\]]*nestedpendingoperations[^\]]*\] .* Error: (MountVolume\..* pod "([^"]+)" \(UID: "([\w-]+)"\).*)`)
	// containerError matches the quoted error within that of a container's start. The pod's status has only that part.
	containerError = regexp.MustCompile(`"StartContainer" for "[^"]*" with \w+: ("(?:[^"\\]|\\.)*")`)
	// notOfStart matches the errors that come after a start, or that only repeat that the kubelet waits.
	notOfStart = regexp.MustCompile(`CrashLoopBackOff|^back-off \S+ restarting|"Kill(Container|PodSandbox)"|^unmounted volumes=|context canceled$`)
)

// startErrors reads the kubelet's lines, the newest first, and returns the errors of the last minutes by the pods' UIDs.
func startErrors(journal string, now time.Time) map[string]startError {
	all := map[string]startError{}
	for at, message := range messages(journal) {
		if now.Sub(at) > podstart.RetryWithin {
			break
		}
		line, ok := logged.ParseSyncError(message)
		if match := volumeError.FindStringSubmatch(message); match != nil {
			line, ok = logged.SyncError{UID: match[3], Pod: match[2], Message: match[1]}, true
		}
		if !ok || notOfStart.MatchString(line.Message) {
			continue
		}
		if match := containerError.FindStringSubmatch(line.Message); match != nil {
			inner, _ := strconv.Unquote(match[1]) //nolint:errcheck // then the whole line stays
			line.Message = cmp.Or(inner, line.Message)
		}
		e, hasNewer := all[line.UID]
		if !hasNewer {
			e = startError{pod: strings.Clone(line.Pod), text: strings.Clone(line.Message), last: at}
		}
		e.first = at
		all[strings.Clone(line.UID)] = e
	}
	return all
}

// leaseError matches the kubelet's lines about a heartbeat that has not reached the API server. It tries again every 7 s.
var leaseError = regexp.MustCompile(`"Failed to (?:ensure lease exists, will retry|update lease)" err="(.*)"`)

// apiServerError returns the kubelet's error if its heartbeats have been failing up to now; empty otherwise.
func apiServerError(journal string, now time.Time) string {
	const recent, lasting = 20 * time.Second, 30 * time.Second
	newest := ""
	for at, message := range messages(journal) {
		age := now.Sub(at)
		if newest == "" && age > recent || age > 2*lasting {
			break
		}
		match := leaseError.FindStringSubmatch(message)
		if match == nil {
			continue
		}
		newest = cmp.Or(newest, match[1])
		if age >= lasting {
			text, _, _ := strings.Cut(newest, `" interval="`)
			return strings.Clone(strings.ReplaceAll(text, `\"`, `"`))
		}
	}
	return ""
}
