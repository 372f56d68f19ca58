package checks

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// The checks that print findings.
const (
	startCheck    = "pods can start"
	disksCheck    = "disks"
	limitsCheck   = "kernel limits"
	runtimeCheck  = "runtime socket"
	twoDisksCheck = "two disks"
)

// moreInStatus is the remedy of a finding without steps.
const moreInStatus = "`cleave status` says more"

// statusLimit is how long the status may take. A device that does not answer is waited for 10 s.
const statusLimit = 25 * time.Second

// nodeStatus returns the status of the running cleave, or else looks at the node itself.
func nodeStatus(ctx context.Context, cfg config.Config, found node.Found) (view.Status, error) {
	limited, cancel := context.WithTimeout(ctx, statusLimit)
	defer cancel()
	daemon := api.Socket(cfg.Control.Endpoint.Path())
	if daemon.Ping(limited) == nil {
		ask.Prepare(limited, daemon)
		s, err := ask.FetchStatus(limited, daemon)
		hasOtherKubelet := s.Kubelet == nil || found.Kubelet != nil && found.Kubelet.PID != s.Kubelet.PID
		if err == nil && hasOtherKubelet {
			s = s.WithKubelet(node.KubeletOn(found.Kubelet, fsstats.Layout{Places: s.Roles}), time.Now())
		}
		return inspect.WithHidden(limited, s), err
	}
	return inspect.Examine(limited, found)
}

// checkOf returns the name of the check that prints a kind of finding.
func checkOf(kind finding.Kind) string {
	switch kind {
	case detect.InstallStopped:
		return twoDisksCheck
	case detect.RuntimeDown, detect.DatabaseLocked:
		return runtimeCheck
	case detect.KernelLimit:
		return limitsCheck
	case detect.Held:
		return "held pod"
	case detect.Undone:
		return "install"
	case detect.SnapshotterDown, detect.KubeletDown, detect.SandboxImage, detect.LayersTruncated, detect.LostContainers,
		detect.CutOff, detect.NotReady, detect.PodsFail, detect.PodsStall, detect.PodsWait, detect.DiskPressure:
		return startCheck
	}
	return disksCheck
}

// findingResults has one result for each check with findings, the gravest first, and then those that pass.
func findingResults(s view.Status, now time.Time) (results []doctor.Result) {
	findings := s.Detect(now).Where(func(f finding.Finding) bool { return f.Severity != finding.Info })
	has := func(check string) bool {
		return slices.ContainsFunc(results, func(r doctor.Result) bool { return r.Check == check })
	}
	for _, first := range findings {
		if check := checkOf(first.Kind); !has(check) {
			results = append(results, resultOf(check, findings.Where(func(f finding.Finding) bool { return checkOf(f.Kind) == check })))
		}
	}
	pass := func(check, reason string) {
		if !has(check) {
			results = append(results, doctor.Result{Check: check, Level: doctor.Pass, Reason: reason})
		}
	}
	if s.Health.KubeletLogUnread && !has(startCheck) {
		results = append(results, doctor.Result{Check: startCheck, Level: doctor.Warn, Reason: view.KubeletLogUnread, Remedy: "run `cleave doctor` again"})
	}
	if !s.Health.At.IsZero() && len(findings.Critical()) == 0 && len(findings.Of(detect.Short)) == 0 {
		pass(startCheck, "their directories take writes, the runtime answers, and no pod is known to wait")
	}
	if len(s.Assessment) == 0 && !has(disksCheck) {
		results = append(results, doctor.Result{Check: disksCheck, Level: doctor.Warn, Reason: "usage of the disks unknown", Remedy: "start the runtime and `cleave serve`"})
	}
	pass(disksCheck, "no disk is short of space or inodes")
	pass(limitsCheck, "inotify, keys and mounts are within their limits")
	for i, r := range results {
		if r.Check == disksCheck {
			results[i] = withKubeletsView(r, s)
		}
	}
	return results
}

// resultOf prints the findings of one check, the gravest first.
func resultOf(check string, findings finding.Findings) doctor.Result {
	var reasons []string
	for _, f := range findings {
		reasons = append(append(reasons, f.Summary), f.Evidence...)
	}
	result := doctor.Result{Check: check, Level: doctor.Warn, Reason: strings.Join(reasons, "; "), Remedy: remedyOf(findings[0])}
	if findings[0].Severity != finding.Warning {
		result.Level = doctor.Fail
	}
	return result
}

func remedyOf(f finding.Finding) string {
	var steps []string
	for _, step := range f.Steps {
		if step.Command == "" {
			steps = append(steps, step.Text)
		} else {
			steps = append(steps, "`"+step.Command+"` "+step.Text)
		}
	}
	switch {
	case len(steps) > 0:
		return strings.Join(steps, ". Then: ")
	case f.Kind == detect.Short:
		return "`cleave status` says what fills it"
	case f.Kind == detect.Held:
		return "wait, or lift the hold; `cleave timeline` shows what has led to it"
	case f.Kind == detect.Unpullable:
		return "push them to a registry, or free space"
	}
	return moreInStatus
}

// withKubeletsView adds to the result for the disks which of them nothing evicts for. That is a matter of the setup, and no finding.
func withKubeletsView(r doctor.Result, s view.Status) doctor.Result {
	if r.Level == doctor.Fail {
		return r
	}
	if s.LayersUnguarded() {
		const unguarded = "no pod is evicted when the disk of writable layers is full"
		if r.Level == doctor.Pass {
			r.Reason = unguarded
		} else {
			r.Reason += "; " + unguarded
		}
		r.Level = doctor.Fail
		r.Remedy = "set reclaim.enabled and reclaim.evict"
	}
	if names := s.Unwatched(); len(names) > 0 {
		r.Reason += "; the kubelet does not watch " + strings.Join(names, ", ")
	}
	if s.Pressure != nil && s.Pressure.Unknown && r.Level == doctor.Pass {
		r.Reason += "; whether pods fail for lack of space is unknown: the API server has not answered"
	}
	return r
}
