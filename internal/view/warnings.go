package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/history"
	"github.com/cleave-cri/cleave/internal/page"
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

// slowGrowth is the period beyond which the history sees growth that the controller's rate does not.
const slowGrowth = 15 * time.Minute

// WithForecasts says of each filesystem that is not short when it will be: by the controller's assessment if a pod
// fills it within an hour, and otherwise by the history.
func (s *Status) WithForecasts(t history.Trend, now time.Time) {
	others := *s
	others.Holders = slices.DeleteFunc(slices.Clone(s.Holders), isCleave)
	for i, f := range s.Filesystems {
		if s.IsShort(f) || s.IsStuck(f) {
			continue
		}
		space, _ := room(f, s.Kubelet.thresholds(), false)
		inodes, _ := room(f, s.Kubelet.thresholds(), true)
		c := t.Forecast(others.Sample(f, now), Amount(space.least(), inodes.least()))
		if d := s.assessed(f, c != nil && c.Inodes); c != nil && d != nil && d.PerSecond <= 0 && now.Sub(c.Since) < slowGrowth {
			c = nil
		}
		within := time.Hour.Seconds()
		for _, r := range []Short{space, inodes} {
			if fill := r.filledBy(s.assessed(f, r.Inodes), now); fill != nil && fill.InSeconds < within {
				c, within = fill, fill.InSeconds
			}
		}
		s.Filesystems[i].Forecast = c
	}
}

// filledBy is the forecast of an assessment whose fastest cause is a pod that still writes; nil for others.
func (s Short) filledBy(d *assessment.Disk, now time.Time) *history.Forecast {
	if d == nil || len(d.Causes) == 0 {
		return nil
	}
	c := slices.MaxFunc(d.Causes, func(a, b assessment.Cause) int { return cmp.Compare(a.PerSecond, b.PerSecond) })
	if c.Pod.UID == "" || c.PerSecond <= 0 {
		return nil
	}
	return &history.Forecast{
		InSeconds: float64(s.Available-s.least()) / float64(d.PerSecond), Inodes: s.Inodes, PerHour: d.PerSecond * 3600, Since: now,
		Grower: c.Pod.String(), GrowerPerHour: c.PerSecond * 3600,
	}
}

// IsShort says whether a filesystem lacks space or inodes.
func (s Status) IsShort(f FilesystemStatus) bool {
	return slices.ContainsFunc(s.Short, func(short Short) bool { return short.Device == f.Device.String() })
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
	return fmt.Sprintf("%s %s: %s (%s since cleave started)", clock(f.At, now), f.Method, page.Name(f.Message), page.Count(int(f.Count), "such call"))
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
	for _, f := range s.Filesystems {
		if f.Forecast != nil {
			out.add("SOON", f.ForecastText(now))
		}
	}
	for _, f := range s.Filesystems {
		if s.IsStuck(f) {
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
	rate := func(n int64) string { return "+" + Short{Inodes: c.Inodes}.amount(clamp.Uint64(n)) + " an hour" }
	text := fmt.Sprintf("%s will be short in %s: %s", f.name(), page.Roughly(c.InSeconds), rate(c.PerHour))
	if period := now.Sub(c.Since); period >= time.Minute {
		text += " over the last " + page.Roughly(period.Seconds())
	}
	if c.Grower != "" {
		text += fmt.Sprintf("; growing fastest: %s (%s)", page.Name(c.Grower), rate(c.GrowerPerHour))
	}
	return text
}

// ImageWarning says which images would be lost for good, once their disk is full enough for images to be
// deleted soon; else it is empty.
func (s Status) ImageWarning() string {
	const ahead = 0.05 // of the disk
	f, known := s.withRole(fsstats.ImageFS)
	if s.Unpullable == nil || !known || !s.Kubelet.found() {
		return ""
	}
	used := 1 - float64(f.AvailableBytes)/float64(max(f.CapacityBytes, 1))
	if f.Forecast == nil && !s.Unpullable.Filling && Headroom(f, s.Kubelet.Thresholds) > ahead && used+ahead < float64(s.Kubelet.ImageGCHighPercent)/100 {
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
	return fmt.Sprintf("unused, and can't be pulled again: %s; %s", page.Name(strings.Join(names, ", ")), fate)
}

// Unwatched names the filesystems for which the kubelet evicts no pod, because it does not measure them.
func (s Status) Unwatched() (names []string) {
	for _, f := range s.Filesystems {
		if s.Kubelet.found() && !s.Kubelet.watches(f) {
			names = append(names, f.name())
		}
	}
	return names
}

// LayersUnguarded says that a pod can fill the disk of writable layers, and neither the kubelet nor
// cleave evicts it.
func (s Status) LayersUnguarded() bool {
	if !s.Kubelet.found() || s.PID == 0 || s.reclaims() && !s.Reclaim.ReportsOnly {
		return false
	}
	f, known := s.withRole(fsstats.ContainerFS)
	return known && !s.Kubelet.watches(f)
}
