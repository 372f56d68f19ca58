package view

import (
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
)

const (
	// shownCommands is how many commands are named for a filesystem.
	shownCommands = 3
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

// addFindings adds the findings in their order. Unless one of them says that pods fail or a disk is short, a sentence about the
// most urgent disk comes first.
func (s Status) addFindings(out *Lines, now time.Time) {
	findings := s.Detect(now)
	hasSentence := len(findings.Critical()) == 0 && len(findings.Of(detect.Short)) == 0
	if hasSentence {
		s.addSentence(out, findings)
	}
	for len(findings) > 0 {
		first := findings[0]
		sameKind := findings.Where(func(f finding.Finding) bool { return f.Kind == first.Kind && f.Label == first.Label })
		findings = findings.Where(func(f finding.Finding) bool { return f.Kind != first.Kind || f.Label != first.Label })
		switch first.Kind {
		case detect.Short:
			s.addShort(out, sameKind, now)
		case detect.Tight:
			s.addTight(out, sameKind, hasSentence, now)
		default:
			out.addFindings(sameKind)
		}
	}
	s.addGrowing(out)
	if len(s.Short) > 0 {
		s.addLast(out, now)
	}
}

// addSentence adds one line about the filesystem that is most urgent.
func (s Status) addSentence(out *Lines, findings finding.Findings) {
	headlines := findings.Where(func(f finding.Finding) bool { return f.Headline != "" })
	all := worded(s.Assessment)
	verdict := "No disk is short."
	switch {
	case len(all) == 0:
		out.addSentence("It is not known yet how full the disks are.")
		return
	case len(headlines) > 0:
		verdict = headlines[0].Headline
	case s.MeasuredAt == nil && s.Partial():
		verdict = "Not all disks are known yet."
	case len(s.Stuck) > 0:
		verdict = "None of the disks that respond is short."
	}
	out.addSentence(verdict + " Closest: " + all[0].In(s))
}

// addShort says of each short disk who uses it, what will be done and where to look further.
func (s Status) addShort(out *Lines, findings finding.Findings, now time.Time) {
	for _, found := range findings {
		short := Disk{s.Assessment.Get(found.Device, found.Inodes)}
		f := s.Filesystem(short.Device)
		holders := s.Named(short)
		out.add(found.Label, found.Summary)
		s.addHolders(out, short, f, holders, now)
		out.add("GROWS", s.causes(short)...)
		out.add("NEXT", s.next(short, f)...)
		out.addLook(s.commands(short, f, holders))
	}
}

// addTight says who uses the disks that are described without being short.
func (s Status) addTight(out *Lines, findings finding.Findings, hasSentence bool, now time.Time) {
	for _, found := range findings {
		closest := s.Assessment[0]
		isInSentence := hasSentence && found.Device == closest.Device && found.Inodes == closest.Inodes
		if !isInSentence || len(*out) > 1 {
			out.add(found.Label, found.Summary)
		}
		tight := Disk{s.Assessment.Get(found.Device, found.Inodes)}
		f := s.Filesystem(tight.Device)
		holders := s.Named(tight)
		s.addHolders(out, tight, f, holders, now)
		out.addLook(s.commands(tight, f, holders))
	}
}
