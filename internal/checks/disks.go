package checks

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// checkDisks judges how full the disks are, by the running cleave if there is one.
func checkDisks(ctx context.Context, cfg config.Config, locate locateFunc, k *kubelet.Settings) doctor.Result {
	s, err := ask.FetchStatus(ctx, api.Socket(cfg.Control.Endpoint.Path()))
	if errors.Is(err, api.ErrNoCleave) {
		var layout fsstats.Layout
		layout, err = locate(ctx)
		state := &node.State{Layout: layout, Lines: node.LinesOf(cfg), Kubelet: node.KubeletOn(k, layout)}
		s = view.StatusOf(state, view.Beside{ImagesUnwatched: install.ImagesUnwatched(cfg, k)}, time.Now())
	}
	if err != nil {
		return doctor.Warned("usage of the disks unknown: "+err.Error(), "start the runtime and `cleave serve`")
	}
	if s.Kubelet == nil || k != nil && k.PID != s.Kubelet.PID {
		s = s.WithKubelet(node.KubeletOn(k, fsstats.Layout{Places: s.Roles}), time.Now())
	}
	s.FailingPods, err = failingPods(ctx, cfg, k)
	r := judgeDisks(s, time.Now())
	if err != nil && r.Level == doctor.Pass {
		r.Reason += "; whether pods fail for lack of space is unknown: the API server has not listed them"
	}
	// A kubelet's default thresholds are a guess without a kubelet, and alone only a reason to warn.
	if s.Kubelet.PID == 0 && r.Level == doctor.Fail && len(s.WithKubelet(node.Kubelet{}, time.Now()).Short) == 0 && s.RecentFailure(time.Now()) == nil {
		r.Level = doctor.Warn
	}
	return r
}

// installedDisksChecks are those of the disks that an install has set up, if there is something to say.
func installedDisksChecks(ctx context.Context, cfg config.Config) []doctor.Check {
	var result doctor.Result
	disks := install.ReadDisks(cfg)
	if why := disks.Stopped(ctx); why != "" {
		result = doctor.Failed("no pod can start: "+why, "do that, and check again")
	} else if what, remedy := disks.Mismatch(ctx); what != "" {
		result = doctor.Failed(what, remedy)
	} else if lacks, command := disks.Weakness(); lacks != "" {
		result = doctor.Warned(lacks, "run `"+command+"`; no container restarts")
	} else if aside := disks.Aside(); len(aside) > 0 {
		result = doctor.Warned("the files of containers outside Kubernetes are set aside in "+strings.Join(aside, " and ")+", because their records are on another disk",
			"boot with that disk, and they come back; or copy what you need from there, and delete the rest")
	} else {
		return nil
	}
	return []doctor.Check{{Name: "two disks", Run: func(context.Context) doctor.Result { return result }}}
}

// judgeDisks fails if a disk is short or nothing evicts for it, and warns of one that may become so unnoticed.
func judgeDisks(s view.Status, now time.Time) doctor.Result {
	var full, warnings []string
	for _, short := range s.Shortages() {
		full = append(full, short.In(s))
	}
	if f := s.RecentFailure(now); f != nil {
		full = append(full, "a call has failed for lack of space: "+view.FailureText(*f, now))
	}
	if slices.ContainsFunc(s.FailingPods, enospc.Failure.Proven) {
		full = append(full, s.PodLines(now)...)
	}
	if len(full) > 0 {
		return doctor.Failed(strings.Join(full, "; "), "`cleave status` says what fills it")
	}
	remedy := "`cleave status` says more"
	for _, f := range s.Filesystems {
		if f.Forecast != nil {
			warnings = append(warnings, f.ForecastText(now))
		}
		if f.Stuck {
			warnings = append(warnings, f.Mountpoint+" does not answer")
		}
	}
	warnings = slices.Concat(warnings, s.VolumeWarnings(), s.PodLines(now))
	for _, r := range s.RefusedPulls() {
		warnings = append(warnings, r.String())
	}
	if text := s.ImageWarning(); text != "" {
		warnings, remedy = append(warnings, "some images are "+text), "push them to a registry, or free space"
	}
	unwatched := ""
	if names := s.Unwatched(); len(names) > 0 {
		unwatched = "; the kubelet does not watch " + strings.Join(names, ", ")
	}
	if s.LayersUnguarded() {
		return doctor.Failed(strings.Join(append(warnings, "no pod is evicted when the disk of writable layers is full"), "; ")+unwatched, "set reclaim.enabled and reclaim.evict")
	}
	if len(warnings) > 0 {
		return doctor.Warned(strings.Join(warnings, "; ")+unwatched, remedy)
	}
	return doctor.Passed("no disk is short of space or inodes%s", unwatched)
}
