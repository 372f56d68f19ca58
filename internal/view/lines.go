package view

import (
	"fmt"
	"strings"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Lines are a verdict, or a part of one.
type Lines []gateway.Line

// add adds a line for each text, the first with the label. An error that is quoted may have several lines.
func (l *Lines) add(label string, texts ...string) {
	for _, text := range texts {
		for line := range strings.SplitSeq(shortIDs(termtext.Text(text)), "\n") {
			*l, label = append(*l, gateway.Line{Label: label, Text: line}), ""
		}
	}
}

func (l *Lines) addf(label, format string, args ...any) { l.add(label, fmt.Sprintf(format, args...)) }

// addFindings adds findings of one kind, each with its evidence below it. Of many it counts the rest.
func (l *Lines) addFindings(all finding.Findings) {
	listed := all
	if len(all) > shown+1 {
		listed = all[:shown]
	}
	for _, f := range listed {
		l.add(f.Label, append([]string{f.Summary}, f.Evidence...)...)
	}
	if len(listed) < len(all) {
		l.addf("", "and %d more (--output json has all)", len(all)-len(listed))
	}
}

// addLook adds the commands to look further with.
func (l *Lines) addLook(commands []string) {
	*l = append(*l, gateway.Line{Label: "LOOK", Commands: commands})
}

// addSentence adds a line that begins in the column of the labels.
func (l *Lines) addSentence(text string) {
	*l = append(*l, gateway.Line{Text: shortIDs(termtext.Text(text)), Sentence: true})
}

func (l Lines) write(out *termtext.Writer) {
	for _, line := range l {
		out.Printf("%s\n", line)
	}
}

// atMost cuts a list of lines, and counts the rest.
func atMost(lines []string, rest string) []string {
	if len(lines) <= shown+1 {
		return lines
	}
	return append(lines[:shown], "and "+termtext.Count(len(lines)-shown, rest)+" (--output json has all)")
}
