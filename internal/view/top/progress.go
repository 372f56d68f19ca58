package top

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/view"
)

// Progress shows the verdict while a command is still measuring. On a terminal it draws what is known again and again.
// Elsewhere it writes the verdict's first line as soon as that is known, if the command's text begins with the verdict, and
// notes the rest if it takes long.
type Progress struct {
	// Screen is nil unless the output is a terminal.
	Screen *os.File
	// Early gets the first line; nil for none.
	Early io.Writer
	// Notes gets the progress in place of a Screen; nil for none.
	Notes io.Writer

	began, noted time.Time
	// drawn is how many lines are on the screen, written the line that Early has got.
	drawn   int
	written string
}

// Without a terminal the first note comes after firstNote, and one more every noteEvery.
const firstNote, noteEvery = 10 * time.Second, 30 * time.Second

// Show shows a status that is not complete yet.
func (p *Progress) Show(s view.Status) {
	lines := s.Verdict(time.Now())
	// That no disk is short can be said only when all disks are known, and which is most urgent when their rates are.
	if p.Screen == nil && p.Early != nil && p.written == "" && (len(s.Short) > 0 || s.MeasuredAt != nil && len(s.Filesystems) == 1) {
		p.written = lines[0]
		fmt.Fprintln(p.Early, p.written)
	}
	p.show(lines, s.Direct.Counted)
}

// While shows how many files a search has counted, until it returns.
func (p *Progress) While(counted func() int64, search func()) {
	ended := make(chan struct{})
	var showing sync.WaitGroup
	showing.Go(func() {
		for p.began = time.Now(); ; p.show(nil, counted()) {
			select {
			case <-ended:
				return
			case <-time.After(time.Second):
			}
		}
	})
	defer showing.Wait()
	defer close(ended)
	search()
}

func (p *Progress) show(lines []string, counted int64) {
	if p.began.IsZero() {
		p.began = time.Now()
	}
	count := fmt.Sprintf("Measuring for %.0f s: %d files so far. Ctrl-C prints what is known.", time.Since(p.began).Seconds(), counted)
	if p.Screen == nil {
		if p.Notes == nil || time.Since(p.began) < firstNote || time.Since(p.noted) < noteEvery {
			return
		}
		if p.noted.IsZero() && p.Early != nil && len(lines) > 0 {
			count += " So far:\n  " + strings.Join(lines, "\n  ")
		}
		p.noted = time.Now()
		fmt.Fprintln(p.Notes, termtext.Text(count))
		return
	}
	_, height := Terminal{Out: p.Screen}.size()
	lines = append(lines[:min(len(lines), max(height-2, 0))], count)
	// Without wrapping, each line takes one row.
	fmt.Fprintf(p.Screen, "%s\x1b[?7l%s\n\x1b[?7h", p.erase(), termtext.Text(strings.Join(lines, "\n")))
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
