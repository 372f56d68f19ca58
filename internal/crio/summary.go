package crio

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
)

// Figures are the runtime's disks in a kubelet's summary: capacities in bytes, 0 if missing.
type Figures struct {
	ImagesBytes, ContainersBytes uint64
	// Alike says that all figures of both are equal, with some usage: it is one disk, reported
	// twice.
	Alike bool
}

// ErrNotAllowed says that cleave may not read a kubelet's summary. Its content is unknown then.
var ErrNotAllowed = errors.New("no access to the kubelet's summary")

const (
	// summaryGrace is how long after the answer to a kubelet its summary may be wrong: it measures
	// every 10 s and asks the runtime once a minute at most. Later, it is how long the summary has
	// to be wrong: a busy kubelet may not answer in time.
	summaryGrace = 90 * time.Second
	// summaryPeriod is how often a correct summary is checked again: it fails completely after some
	// changes of mounts (KSS-19).
	summaryPeriod = 5 * time.Minute
	// summaryTimeout bounds one check.
	summaryTimeout = 5 * time.Second
	// sameShare is by how much two capacities of one disk may differ: a disk may grow between two
	// checks.
	sameShare = 0.01
)

// looked is what is known of one kubelet's summary.
type looked struct {
	kubelet Kubelet
	// since is when it was first checked, at when last, rightAt when it was last correct; zero
	// before.
	since, at, rightAt time.Time
	// wrongFrom is the start of the present series of wrong results; zero if the last one was
	// correct.
	wrongFrom time.Time
	// wrong says what was wrong the last time, and unknown why it could not be checked.
	wrong, unknown string
	// misreadFrom is when it first had wrong figures, and misread how they were wrong the last time. A summary
	// that fails has none.
	misreadFrom time.Time
	misread     string
	// condemned says that a verdict against the kubelet is recorded, cleared that none is, and unrecorded
	// that the last attempt at either has failed.
	condemned, cleared, unrecorded bool
}

// due says whether it is time for a check.
func (l looked) due(now time.Time) bool {
	starting := l.rightAt.IsZero() && (l.unknown == "" || now.Sub(l.since) < summaryGrace)
	return l.at.IsZero() || l.wrong != "" || starting || now.Sub(l.at) >= summaryPeriod
}

// problem says what has been wrong for longer than a start takes; empty if nothing is.
func (l looked) problem(now time.Time) string {
	from := l.wrongFrom
	if l.rightAt.IsZero() {
		from = l.since
	}
	if l.wrong == "" || now.Sub(from) < summaryGrace {
		return ""
	}
	if l.condemned {
		return fmt.Sprintf("the summary of the kubelet (pid %d) is wrong: %s: this version gets only its own disk from its next start on, "+
			"and cleave collects the images: restart the kubelet once no threshold is met", l.kubelet.PID, l.wrong)
	}
	return fmt.Sprintf("the summary of the kubelet (pid %d) is wrong: %s: restart the kubelet once no threshold is met; if that does not help, see its log", l.kubelet.PID, l.wrong)
}

// next is the state after a check.
func (l looked) next(now time.Time, reported Answer, capacity func(device string) (uint64, bool), got Figures, err error) looked {
	l.at, l.wrong, l.unknown, l.misread = now, "", "", ""
	switch {
	case errors.Is(err, ErrNotAllowed):
		l.unknown = err.Error()
	case err != nil:
		l.wrong = err.Error()
	default:
		if l.wrong = differs(reported, capacity, got); l.wrong == "" {
			l.rightAt = now
		} else if l.misread = l.wrong; l.misreadFrom.IsZero() {
			l.misreadFrom = now
		}
	}
	switch {
	case l.wrong == "":
		l.wrongFrom = time.Time{}
	case l.wrongFrom.IsZero():
		l.wrongFrom = now
	}
	return l
}

// differs says how a summary differs from the reported disks, empty if it does not. A disk with an
// unknown capacity is not compared.
func differs(reported Answer, capacity func(device string) (uint64, bool), got Figures) string {
	if wrong := differsIn("imageFs", reported.Images, capacity, got.ImagesBytes); wrong != "" || !reported.Split {
		return wrong
	}
	if wrong := differsIn("containerFs", reported.Containers, capacity, got.ContainersBytes); wrong != "" {
		return wrong
	}
	if got.Alike { // two disks of one size
		return fmt.Sprintf("imageFs and containerFs have the same figures, but %s and %s are two disks", reported.Images.Mountpoint, reported.Containers.Mountpoint)
	}
	return ""
}

func differsIn(name string, d Disk, capacity func(device string) (uint64, bool), got uint64) string {
	want, ok := capacity(d.Device)
	switch {
	case !ok:
		return ""
	case got == 0:
		return fmt.Sprintf("it has no %s (%s)", name, d.Mountpoint)
	case math.Abs(float64(got)-float64(want)) > sameShare*float64(want):
		return fmt.Sprintf("%s has %d bytes, but %s has %d", name, got, d.Mountpoint, want)
	}
	return ""
}

// checkSummary checks a kubelet's summary if that is due.
func (k *Reporter) checkSummary(ctx context.Context, now time.Time, reported Answer) {
	k.mu.Lock()
	l := k.summary
	k.mu.Unlock()
	if !l.kubelet.same(reported.Kubelet) || l.since.IsZero() {
		l = looked{kubelet: reported.Kubelet, since: now}
	}
	if l.due(now) {
		limited, cancel := context.WithTimeout(ctx, summaryTimeout)
		got, err := k.sources.Summary(limited, reported.Kubelet.PID)
		cancel()
		if ctx.Err() != nil {
			return
		}
		l = l.next(now, reported, k.sources.Capacity, got, err)
		l = k.judge(ctx, now, reported, l)
	}
	k.mu.Lock()
	k.summary = l
	k.mu.Unlock()
}

// judge records a verdict against a kubelet that has got two disks and keeps showing other figures. One
// correct summary proves that its version can do it, whatever goes wrong later. While the disks are not
// those that were reported, nothing is proved.
func (k *Reporter) judge(ctx context.Context, now time.Time, reported Answer, l looked) looked {
	var err error
	switch disks := k.sources.Disks(); {
	case !reported.Split || l.cleared:
	case !disks.Known || disks.Missing || disks.Images.Device != reported.Images.Device || disks.Containers.Device != reported.Containers.Device:
		l.misreadFrom = time.Time{}
	case !l.rightAt.IsZero():
		err = k.verdicts.set(ctx, l.kubelet, "")
		l.condemned, l.cleared = false, err == nil
	case !l.condemned && l.misread != "" && now.Sub(l.misreadFrom) >= summaryGrace:
		err = k.verdicts.set(ctx, l.kubelet, l.misread)
		l.condemned = err == nil
	}
	if err != nil && !l.unrecorded {
		k.log.Error("failed to record whether the kubelet's summary is correct", zap.Error(err))
	}
	l.unrecorded = err != nil
	return l
}

// SummaryStatus is the state of the kubelet's summary.
type SummaryStatus struct {
	// RightAt is when it last had the disks' figures, nil if not yet.
	RightAt *time.Time `json:"rightAt,omitempty"`
	// Wrong says how it is wrong at the moment; that is a problem only if it persists.
	Wrong string `json:"wrong,omitempty"`
	// Unknown says why it can't be checked.
	Unknown string `json:"unknown,omitempty"`
}

func (l looked) status() *SummaryStatus {
	if l.at.IsZero() {
		return nil
	}
	s := &SummaryStatus{Wrong: l.wrong, Unknown: l.unknown}
	if !l.rightAt.IsZero() {
		s.RightAt = &l.rightAt
	}
	return s
}

// VerifySummary returns how the summary of the kubelet that got an answer differs from that.
func VerifySummary(ctx context.Context, client kubeletapi.Client, reported Answer) error {
	got, err := summaryOf(client)(ctx, reported.Kubelet.PID)
	if err != nil {
		return err
	}
	capacity := func(device string) (uint64, bool) {
		disk := map[string]Disk{reported.Images.Device: reported.Images, reported.Containers.Device: reported.Containers}[device]
		fs, err := fsstats.NewProber().FilesystemOf(disk.Mountpoint)
		return fs.CapacityBytes, err == nil
	}
	if wrong := differs(reported, capacity, got); wrong != "" {
		return errors.New("the kubelet's summary is wrong: " + wrong)
	}
	return nil
}
