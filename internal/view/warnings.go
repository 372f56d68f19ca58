package view

import (
	"fmt"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/proxy"
)

// failedFor is how long a call that failed for lack of space is shown.
const failedFor = 5 * time.Minute

// Unpullable are the unused images that no registry has, such as imported ones.
type Unpullable struct {
	Images []string `json:"images"`
	// Protected says that the kubelet's garbage collection leaves them alone at the moment.
	Protected bool `json:"protected"`
	// Filling says that they are no longer pinned because their disk is filling.
	Filling bool `json:"filling,omitempty"`
}

// RecentFailure is the last call that failed for lack of space, if that was a moment ago; else nil.
func (s Status) RecentFailure(now time.Time) *proxy.NoSpace {
	if f := s.Proxy.NoSpace; f != nil && now.Sub(f.At) < failedFor {
		return f
	}
	return nil
}

// FailureText words a call that failed for lack of space.
func FailureText(f proxy.NoSpace, now time.Time) string {
	return fmt.Sprintf("%s %s: %s (%s since cleave started)", clock(f.At, now), f.Method, termtext.Name(f.Message), termtext.Count(int(f.Count), "such call"))
}

// RefusedPulls are those of the last minutes that have not fitted; newest last.
func (s Status) RefusedPulls() []pullroom.Refusal {
	if s.Reclaim == nil {
		return nil
	}
	return s.Reclaim.RefusedPulls
}

// addWarnings adds what is not a shortage, but may be or become one.
func (s Status) addWarnings(out *Lines, now time.Time) {
	s.addGrowing(out)
	s.addVolumeFaults(out)
	s.addNearLimits(out)
	if f := s.RecentFailure(now); f != nil {
		out.add("FAILED", FailureText(*f, now))
	}
	refused := s.RefusedPulls()
	for _, r := range refused[max(0, len(refused)-shown):] {
		out.addf("PULL", "%s %s", clock(r.At, now), r)
	}
	if len(refused) > shown {
		out.addf("", "and %d more (`cleave timeline`)", len(refused)-shown)
	}
	for _, f := range s.ByUrgency() {
		if f.Forecast != nil {
			out.add("SOON", f.ForecastText(now))
		}
	}
	for _, f := range s.Filesystems {
		if f.Stuck {
			out.addf("STUCK", "%s does not answer, and may be full", f.name())
		}
	}
	if text := s.ImageWarning(); text != "" {
		out.add("IMAGES", text)
	}
}

// ForecastText says when a filesystem with a forecast will be short, and who grows.
func (f FilesystemStatus) ForecastText(now time.Time) string {
	c := f.Forecast
	rate := func(n int64) string { return "+" + Unit(c.Inodes).Format(clamp.Uint64(n)) + " an hour" }
	text := fmt.Sprintf("%s will be short in %s: %s", f.name(), termtext.Roughly(c.InSeconds), rate(c.PerHour))
	if period := now.Sub(c.Since); period >= time.Minute {
		text += " over the last " + termtext.Roughly(period.Seconds())
	}
	if c.Grower != "" {
		text += fmt.Sprintf("; growing fastest: %s (%s)", termtext.Name(c.Grower), rate(c.GrowerPerHour))
	}
	return text
}

// ImageWarning says which images would be lost for good, once their disk is full enough for images to be
// deleted soon; else it is empty.
func (s Status) ImageWarning() string {
	f, known := s.withRole(fsstats.ImageFS)
	if s.Unpullable == nil || !known || !s.Kubelet.found() {
		return ""
	}
	if !s.Unpullable.Filling && !s.Assessment.LosesImagesSoon(f.Device.String(), s.Kubelet.ImageGCHighPercent) {
		return ""
	}
	names := s.Unpullable.Images
	if len(names) > shown {
		names = append(names[:shown:shown], fmt.Sprintf("%d more", len(names)-shown))
	}
	fate := "they are deleted last"
	if !s.Unpullable.Protected {
		fate = "the kubelet may delete them at any time"
	}
	return fmt.Sprintf("unused, and can't be pulled again: %s; %s", termtext.Name(strings.Join(names, ", ")), fate)
}

// Unwatched names the filesystems for which the kubelet evicts no pod, because it does not measure them.
func (s Status) Unwatched() (names []string) {
	for _, f := range s.Filesystems {
		if s.Kubelet.found() && !s.watched(f) {
			names = append(names, f.name())
		}
	}
	return names
}

// LayersUnguarded says that a pod can fill the disk of writable layers, and neither the kubelet nor
// cleave evicts it.
func (s Status) LayersUnguarded() bool {
	if !s.Kubelet.found() || s.PID == 0 || s.Reclaims() && !s.Reclaim.ReportsOnly {
		return false
	}
	f, known := s.withRole(fsstats.ContainerFS)
	return known && !s.watched(f)
}

// HeldBack are the pods that cleave keeps from starting.
func (s Status) HeldBack() []assessment.Hold {
	if s.Reclaim == nil {
		return nil
	}
	return s.Reclaim.HeldBack
}

func addHolds(out *Lines, holds []assessment.Hold) {
	var lines []string
	for _, h := range holds {
		lines = append(lines, termtext.Name(h.String()))
	}
	out.add("HELD", atMost(lines, "more pod")...)
}
