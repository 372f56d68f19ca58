package gateway

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// AsReport is the value of the parameter format for which [StatusPath] and [ExplainPath] answer with a [Report] in JSON.
// An older cleave answers with its text.
const AsReport = "report"

// A report may take many minutes. A request with SearchParameter, whose value is random, is answered within [ProgressEvery]
// and a moment. While the work goes on, that answer has the status 202 and what is known so far, and the same request
// asks again. With StopParameter as well, the work ends with what it has. An older cleave ignores both.
const (
	SearchParameter, StopParameter = "search", "stop"
	// CountedHeader is in each answer to such a request: how many files were counted so far, or 0 if that is unknown.
	CountedHeader = "Cleave-Counted"
	ProgressEvery = 8 * time.Second
)

// CommandGap stands between the commands of a line, and before their comment.
const CommandGap = "    "

// Report is the text of a command, with the commands that it suggests kept apart: the plugin has other ones for them.
type Report struct {
	Verdict []Line `json:"verdict,omitempty"`
	// Rest is the text that follows.
	Rest string `json:"rest"`
}

// Line is a line of the verdict.
type Line struct {
	// Label is a word such as SHORT. A line without one continues the line above, unless it is a Sentence of its own.
	Label    string `json:"label,omitempty"`
	Sentence bool   `json:"sentence,omitempty"`
	// Commands can be run in a shell on the node. Text follows them.
	Commands []string `json:"commands,omitempty"`
	Text     string   `json:"text,omitempty"`
}

// Body is the line without its label, safe to print.
func (l Line) Body() string {
	parts := l.Commands
	if l.Text != "" {
		parts = append(slices.Clip(parts), l.Text)
	}
	return termtext.Text(strings.Join(parts, CommandGap))
}

func (l Line) String() string {
	if l.Sentence {
		return l.Body()
	}
	return fmt.Sprintf("%-6s %s", l.Label, l.Body())
}

// WriteText prints it for people.
func (r Report) WriteText(w io.Writer) error {
	out := termtext.NewWriter(w)
	for _, line := range r.Verdict {
		out.Printf("%s\n", line)
	}
	out.Printf("%s", r.Rest)
	return out.Err()
}
