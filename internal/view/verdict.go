package view

import (
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

const (
	// shownHolders is how many holders are named for a filesystem, shownCommands how many commands.
	shownHolders, shownCommands = 3, 3
	// shownSteps is how many things that will be deleted are named.
	shownSteps = 2
)

// WithPlan adds what cleave will delete, or why that is not known.
func (s Status) WithPlan(plan Plan, err error) Status {
	if s.plan = plan; err != nil {
		s.planProblem = err.Error()
	}
	return s
}

// VerdictLines are the first lines of `cleave status`.
func (s Status) VerdictLines(now time.Time) (out Lines) {
	s.addFindings(&out, now)
	s.addFix(&out)
	return out
}

// Verdict is [Status.VerdictLines] as text.
func (s Status) Verdict(now time.Time) (out []string) {
	for _, line := range s.VerdictLines(now) {
		out = append(out, line.String())
	}
	return out
}

// Reclaims says whether cleave deletes anything when a disk is short.
func (s Status) Reclaims() bool { return s.Reclaim != nil && s.Mode != string(config.ModeObserve) }

// addFindings says which filesystem is short, who uses it, what will be done and where to look
// further; one line if none is even nearly full.
func (s Status) addFindings(out *Lines, now time.Time) {
	if s.Stopped != "" {
		out.addf("STOP", "no pod can start: %s", s.Stopped)
	}
	for _, what := range s.Undone {
		out.addf("UNDONE", "%s; `cleave doctor` says how to mend it", what)
	}
	addHolds(out, s.HeldBack())
	if len(s.Short) == 0 {
		s.addEnough(out, now)
		s.addNearlyFull(out, now)
		s.addWarnings(out, now)
		return
	}
	for _, short := range s.Shortages() {
		f := s.Filesystem(short.Device)
		out.add("SHORT", short.In(s))
		holders := s.Named(short)
		s.addHolders(out, short, f, holders, now)
		out.add("GROWS", s.causes(short)...)
		out.add("NEXT", s.next(short, f)...)
		out.addLook(s.commands(short, f, holders))
	}
	s.addFailures(out, now)
	s.addPressure(out, now)
	s.addNearlyFull(out, now)
	s.addWarnings(out, now)
	s.addLast(out, now)
}

// addEnough adds one line about the filesystem that is most urgent.
func (s Status) addEnough(out *Lines, now time.Time) {
	all := worded(s.Assessment)
	if len(all) == 0 {
		out.addSentence("It is not known yet how full the disks are.")
		return
	}
	verdict := "No disk is short."
	if s.RecentFailure(now) != nil {
		verdict = "Calls have failed for lack of space, though no known disk is below its threshold now."
	} else if what := s.headline(); what != "" {
		verdict = what + ", though no known disk is below its threshold now."
	} else if held := s.HeldBack(); len(held) > 0 {
		verdict = "cleave holds back " + termtext.Count(len(held), "pod") + ", though no known disk is below its threshold now."
	} else if len(s.RefusedPulls()) > 0 {
		verdict = "An image does not fit, though no known disk is below its threshold now."
	} else if len(s.FullInMemory) > 0 {
		verdict = "A pod's /dev/shm or memory volume is full, though no known disk is below its threshold."
	} else if s.MeasuredAt == nil && s.Partial() {
		verdict = "Not all disks are known yet."
	} else if len(s.Stuck) > 0 {
		verdict = "None of the disks that respond is short."
	}
	out.addSentence(verdict + " Closest: " + all[0].In(s))
	s.addFailures(out, now)
	s.addPressure(out, now)
}

// addNearlyFull says who uses the disks that are described without being short.
func (s Status) addNearlyFull(out *Lines, now time.Time) {
	for _, r := range s.Described()[len(s.Shortages()):] {
		if closest := s.Assessment[0]; len(s.Short) > 0 || r.Device != closest.Device || r.Inodes != closest.Inodes { // or the first line has it
			out.add("TIGHT", r.In(s))
		}
		f, holders := s.Filesystem(r.Device), s.Named(r)
		s.addHolders(out, r, f, holders, now)
		out.addLook(s.commands(r, f, holders))
	}
}

// clock is a local time, with its date if it is long ago.
func clock(at, now time.Time) string {
	if now.Sub(at) > 12*time.Hour {
		return at.Local().Format("2006-01-02 15:04")
	}
	return at.Local().Format("15:04")
}
