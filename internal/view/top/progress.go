package top

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/page"
	"github.com/cleave-cri/cleave/internal/view"
)

// Progress shows the verdict while a command is still measuring. On a terminal it draws what is known again and again.
// Elsewhere it writes the verdict's first line as soon as that is known, if the command's text begins with the verdict.
type Progress struct {
	// Screen is nil unless the output is a terminal.
	Screen *os.File
	// Early gets the first line; nil for none.
	Early io.Writer

	began time.Time
	// drawn is how many lines are on the screen, written the line that Early has got.
	drawn   int
	written string
}

// Show shows a status that is not complete yet.
func (p *Progress) Show(s view.Status) {
	if p.began.IsZero() {
		p.began = time.Now()
	}
	lines := s.Verdict(time.Now())
	if p.Screen == nil {
		// That no disk is short can be said only when all disks are known, and which is most urgent when their rates are.
		if p.Early != nil && p.written == "" && (len(s.Short) > 0 || s.MeasuredAt != nil && len(s.Filesystems) == 1) {
			p.written = lines[0]
			fmt.Fprintln(p.Early, p.written)
		}
		return
	}
	_, height := Terminal{Out: p.Screen}.size()
	lines = append(lines[:min(len(lines), max(height-2, 0))],
		fmt.Sprintf("Measuring for %.0f s: %d files so far. Ctrl-C prints what is known.", time.Since(p.began).Seconds(), s.Direct.Counted))
	// Without wrapping, each line takes one row.
	fmt.Fprintf(p.Screen, "%s\x1b[?7l%s\n\x1b[?7h", p.erase(), page.Text(strings.Join(lines, "\n")))
	p.drawn = len(lines)
}

func (p *Progress) erase() string {
	if p.drawn == 0 {
		return ""
	}
	return fmt.Sprintf("\r\x1b[%dA%s", p.drawn, restOfScreen)
}

// End removes the progress from the screen, and returns what is left to print of the command's text.
func (p *Progress) End(text string) string {
	if p.drawn > 0 {
		fmt.Fprint(p.Screen, p.erase())
		p.drawn = 0
	}
	// The figures after the colon may have changed by a second's writes.
	if subject, _, ok := strings.Cut(p.written, ": "); ok && strings.HasPrefix(text, subject+": ") {
		_, text, _ = strings.Cut(text, "\n")
	}
	return text
}
