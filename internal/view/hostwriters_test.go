package view

import (
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/node"
)

func TestHostWriters(t *testing.T) {
	t.Parallel()
	now := time.Now()
	// The disk has 8 GiB of room above the kubelet's hard threshold.
	start := func() (Status, *node.Holder) {
		s := fullNode(now)
		s.Filesystems[0].AvailableBytes, s.Holders[1].Grew = 16<<30, nil
		s.Holders = append(s.Holders, node.Holder{
			Name: "rsyslog.service", Writer: assessment.Service, Device: "8:1", Bytes: 4 << 30, Inodes: 9, Grew: &history.Growth{Bytes: 3 << 30, Since: now.Add(-5 * time.Minute)},
			Parts: []node.HeldPart{{Class: node.ClassHost, Largest: []node.KnownUsage{{Path: "/var/log/sys\nlog", Bytes: 3 << 30, Inodes: 1}, {Path: "/var/spool", Bytes: 1 << 30, Inodes: 8}}}},
		})
		return s, &s.Holders[len(s.Holders)-1]
	}
	forecast := func(in time.Duration) func(Status, *node.Holder) {
		return func(s Status, h *node.Holder) {
			h.Grew, s.Filesystems[0].Forecast = nil, &history.Forecast{InSeconds: in.Seconds(), PerHour: 100, GrowerID: h.Name, GrowerPerHour: 90}
		}
	}
	sampled := func(s Status, ago time.Duration) history.Trend { return history.Trend{}.With(s.Samples(now.Add(-ago))) }
	const log = `/var/log/sys\nlog`
	for name, tc := range map[string]struct {
		change func(Status, *node.Holder)
		path   string
	}{
		"fast":            {func(Status, *node.Holder) {}, log},
		"room enough":     {func(_ Status, h *node.Holder) { h.Grew.Bytes = 1 << 30 }, ""},
		"a pod is faster": {func(s Status, _ *node.Holder) { s.Holders[1].Grew = &history.Growth{Bytes: 5 << 30} }, ""},
		"unknown":         {func(_ Status, h *node.Holder) { h.Name, h.Writer = node.HolderUnknown, "" }, ""},
		"cleave":          {func(_ Status, h *node.Holder) { h.Writer = assessment.Cleave }, ""},
		"one of many": {func(s Status, _ *node.Holder) {
			for i := range 4 {
				s.Holders[i].Grew = &history.Growth{Bytes: 2900 << 20}
			}
		}, ""},
		"two pods": {func(_ Status, h *node.Holder) { h.Name, h.Writer = "shop/shipper and other pods", "" }, ""},
		"in hours": {forecast(5 * time.Hour), log},
		"in days":  {forecast(48 * time.Hour), ""},
		"inodes":   {func(_ Status, h *node.Holder) { h.Grew.Bytes, h.Grew.Inodes = 0, 300 }, "/var/spool"},
		"short, and largest": {func(s Status, h *node.Holder) {
			h.Grew, h.Bytes, s.Filesystems[0].AvailableBytes = nil, 40<<30, 1<<30
		}, log},
		"short, and small": {func(s Status, h *node.Holder) { h.Grew, s.Filesystems[0].AvailableBytes = nil, 1<<30 }, ""},
	} {
		s, h := start()
		tc.change(s, h)
		if got := withHistory(s, nil, now).HostWriters(now); len(got) != min(len(tc.path), 1) || len(got) > 0 && (got[0].Name != h.Name || got[0].Path != tc.path) {
			t.Errorf("%s: %+v, want the path %q", name, got, tc.path)
		}
	}

	s, h := start()
	h.Name, h.Writer = "container 277340cf137e", assessment.Container
	for ago, want := range map[time.Duration]int{5 * time.Second: 0, 10 * time.Second: 1} {
		if got := withHistory(s, sampled(s, ago), now).HostWriters(now); len(got) != want {
			t.Errorf("a container that has had no pod for %s: %+v", ago, got)
		}
	}

	s, h = start()
	earlier := sampled(s, 3*time.Minute)
	if h.Bytes++; len(withHistory(s, earlier, now).HostWriters(now)) != 1 {
		t.Error("a writer that goes on is not named")
	}
	h.Bytes -= 2
	if got := withHistory(s, earlier, now).HostWriters(now); got != nil {
		t.Errorf("it has stopped: %+v", got)
	}
	if s.Filesystems[0].AvailableBytes = 0; len(withHistory(s, earlier, now).HostWriters(now)) != 1 {
		t.Error("a writer that a full disk has stopped is not named")
	}

	s, h = start()
	earlier = sampled(s, 3*time.Minute)
	h.Bytes /= 2
	earlier = earlier.With(s.Samples(now.Add(-time.Minute)))
	if got := withHistory(s, earlier, now).HostWriters(now); got != nil {
		t.Errorf("it has rotated its log and stopped: %+v", got)
	}
	if h.Bytes++; len(withHistory(s, earlier, now).HostWriters(now)) != 1 {
		t.Error("a writer that has rotated its log and goes on is not named")
	}

	s, h = start()
	slow := *h
	slow.Name = "backup.service"
	forecast(time.Hour)(s, &slow)
	s.Holders = append(s.Holders, slow)
	if got := withHistory(s, sampled(s, 3*time.Minute), now).HostWriters(now); len(got) != 1 || got[0].Name != slow.Name {
		t.Errorf("beside a fast writer that has stopped: %+v, want %s", got, slow.Name)
	}

	s, h = start()
	const want = "rsyslog.service is filling /dev/sda1 (volumes, images, writable layers, logs): 16.0Gi free of 80.0Gi; the kubelet evicts below 8.0Gi. " +
		"It has 4.0Gi, +3.0Gi in 5 min; largest: " + log + ". Evicting pods does not stop it."
	if got := withHistory(s, nil, now).HostWriters(now)[0].Event.Note; got != want {
		t.Errorf("the event says\n%s\nwant\n%s", got, want)
	}
	h.Bytes = 40 << 30
	if _, who := s.describeDisk(fsstats.NodeFS, false, 0, true); !strings.HasSuffix(who, "40.0Gi ("+log+")") {
		t.Errorf("the largest user is %s", who)
	}
}
