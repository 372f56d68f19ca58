package view

import (
	"fmt"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
)

// Detect returns the findings by the facts in a status. A command calls it too, so it has them from an older daemon as well.
func (s Status) Detect(now time.Time) finding.Findings {
	facts := s.diskFacts()
	facts.Now = now
	facts.Health = s.Health
	facts.InstallStopped = s.Stopped
	facts.Undone = s.Undone
	facts.Held = s.HeldBack()
	facts.FailingPods = s.FailingPods
	facts.KernelLimits = s.KernelLimits
	facts.Volumes = s.VolumeFaults
	facts.NearLimits = s.NearLimits
	facts.RepeatedImages = s.RepeatedImages
	if s.Health.At.IsZero() && s.Direct == nil && s.Runtime.Error != "" { // an older daemon tells only this
		facts.Health.Runtime.Name = runtimes.At(s.Runtime.Endpoint).Name
		facts.Health.Runtime.Down = "does not answer"
	}
	if p := s.Pressure; p != nil {
		facts.Conditions = detect.Conditions{Unknown: p.Unknown, DiskPressureSince: p.Since, PressureByCleave: p.ByCleave, NotReady: p.NotReady}
	}
	if call := s.Proxy.NoSpace; call != nil {
		text := fmt.Sprintf("%s: %s (%s since cleave started)", call.Method, termtext.Name(call.Message), termtext.Count(int(call.Count), "such call"))
		facts.FailedCall = &detect.Event{At: call.At, Text: text}
		facts.FailedCallIsPull = call.Method == "PullImage"
	}
	if s.Reclaim != nil {
		for _, pull := range s.Reclaim.RefusedPulls {
			facts.RefusedPulls = append(facts.RefusedPulls, detect.Event{At: pull.At, Text: pull.String()})
		}
	}
	if images, known := s.withRole(fsstats.ImageFS); known && s.Unpullable != nil && s.Kubelet != nil {
		facts.Unpullable = detect.UnpullableImages{
			Names: s.Unpullable.Images, Device: images.Device.String(), CollectedAtPercent: s.Kubelet.ImageGCHighPercent,
			Protected: s.Unpullable.Protected, Filling: s.Unpullable.Filling,
		}
	}
	return detect.All(facts)
}

// diskFacts are the facts about space.
func (s Status) diskFacts() detect.Facts {
	facts := detect.Facts{Disks: s.Assessment, KubeletFound: s.Kubelet.found(), NoRuntime: s.noRuntime()}
	for _, f := range s.Filesystems {
		facts.Filesystems = append(facts.Filesystems, detect.Filesystem{
			Device: f.Device.String(), Name: f.name(), Label: f.Label(), Stuck: f.Stuck, Minimum: f.Lines,
			Essential: slices.ContainsFunc(f.Roles, func(r fsstats.Role) bool { return !r.Further() }),
		})
	}
	return facts
}
