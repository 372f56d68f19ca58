package view

import (
	"fmt"
	"strings"

	"github.com/cleave-cri/cleave/internal/page"
)

// Line is a line of the verdict. Its text is safe to print.
type Line struct {
	// Label is a word such as SHORT. A line without one continues the line above, unless it is a sentence of its own.
	Label, Text string
	sentence    bool
}

func (l Line) String() string {
	if l.sentence {
		return l.Text
	}
	return fmt.Sprintf("%-6s %s", l.Label, l.Text)
}

// Lines are a verdict, or a part of one.
type Lines []Line

// add adds a line for each text, the first with the label. An error that is quoted may have several lines.
func (l *Lines) add(label string, texts ...string) {
	for _, text := range texts {
		for line := range strings.SplitSeq(page.Text(text), "\n") {
			*l, label = append(*l, Line{Label: label, Text: line}), ""
		}
	}
}

func (l *Lines) addf(label, format string, args ...any) { l.add(label, fmt.Sprintf(format, args...)) }

// addSentence adds a line that begins in the column of the labels.
func (l *Lines) addSentence(text string) {
	*l = append(*l, Line{Text: page.Text(text), sentence: true})
}

func (l Lines) write(out *page.Writer) {
	for _, line := range l {
		out.Printf("%s\n", line)
	}
}
