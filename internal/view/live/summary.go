package live

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

// recentEviction is for how long an eviction leads the summary.
const recentEviction = time.Hour

// summary is the verdict for the page. Unless a disk is short, a forecast and a recent eviction come before "No disk is short"
// and before the owners, who may be bystanders. What the verdict says ahead of those lines is graver, and stays first.
func summary(s view.Status, now time.Time) (out []webpage.Line) {
	lines := s.Brief(now).Verdict
	leading := leadingLabels(s, now)
	if len(s.Short) == 0 {
		for _, label := range slices.Backward(leading) {
			lines = moveBefore(lines, label, func(line gateway.Line) bool { return isRoutine(line) || slices.Contains(leading, line.Label) })
		}
	}
	findings := s.Detect(now)
	for _, line := range lines {
		severity := severityOf(line.Label, findings)
		if slices.Contains(leading, line.Label) {
			severity = cmp.Or(severity, webpage.Warning)
		}
		out = append(out, webpage.Line{Label: line.Label, Text: line.Body(), Severity: severity})
	}
	return out
}

// leadingLabels returns the labels of the forecast and of a recent eviction, the more urgent first.
func leadingLabels(s view.Status, now time.Time) []string {
	switch {
	case s.Last == nil || s.Last.Pod == "" || now.Sub(s.Last.At) > recentEviction:
		return []string{"SOON"}
	case slices.ContainsFunc(s.Assessment, assessment.Disk.Imminent):
		return []string{"SOON", "LAST"}
	}
	return []string{"LAST", "SOON"}
}

// isRoutine reports whether a line only describes a node that works.
func isRoutine(line gateway.Line) bool {
	if line.Sentence {
		return strings.HasPrefix(line.Text, "No disk is short")
	}
	return line.Label == "TIGHT" || line.Label == "WHO"
}

// moveBefore moves the lines with a label, and those that continue them, before the first other line that matches.
// Without such a line it changes nothing.
func moveBefore(lines []gateway.Line, label string, match func(gateway.Line) bool) []gateway.Line {
	var moved, others []gateway.Line
	moving := false
	for _, line := range lines {
		if line.Label != "" || line.Sentence {
			moving = line.Label == label
		}
		if moving {
			moved = append(moved, line)
		} else {
			others = append(others, line)
		}
	}
	at := slices.IndexFunc(others, match)
	if at < 0 {
		return lines
	}
	return slices.Insert(others, at, moved...)
}

// severityOf returns the mark for the lines with a label: that of its gravest finding.
func severityOf(label string, findings finding.Findings) webpage.Severity {
	i := slices.IndexFunc(findings, func(f finding.Finding) bool { return f.Label == label })
	if i < 0 {
		return ""
	}
	switch findings[i].Severity {
	case finding.Critical, finding.Error:
		return webpage.Grave
	case finding.Warning:
		return webpage.Warning
	case finding.Info:
	}
	return ""
}
