package top

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/term"

	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// Keys is the controlling terminal of a process, for Terminal: standard input may be something
// else.
const Keys = "/dev/tty"

const (
	redrawEvery = time.Second

	// enter switches to the alternate screen, so that the normal one comes back at the end, hides
	// the cursor and turns off line wrapping; leave reverts that, on an empty screen, because some
	// terminals keep the content if the size has changed.
	enter = "\x1b[?1049h\x1b[?25l\x1b[?7l"
	leave = begin + restOfScreen + "\x1b[?7h\x1b[?25h\x1b[?1049l"
	// begin goes to the first line; restOfLine and restOfScreen clear everything from the cursor
	// on. After a line that ends in the last column the cursor is still in that column, so they
	// come before the text.
	begin        = "\x1b[H"
	restOfLine   = "\x1b[K"
	restOfScreen = "\x1b[J"

	// interrupt is what Ctrl-C sends while the terminal does not turn it into a signal.
	interrupt = 3

	usualWidth, usualHeight = 80, 24
)

// Drawable returns w as a terminal, if it is one that supports drawing. kind is the value of TERM.
func Drawable(w io.Writer, kind string) (*os.File, bool) {
	f, ok := w.(*os.File)
	if !ok || kind == "dumb" {
		return nil, false
	}
	is := false
	err := onDescriptor(f, func(fd int) { is = term.IsTerminal(fd) })
	return f, is && err == nil
}

// Terminal shows views until q or Ctrl-C is pressed.
type Terminal struct {
	Out *os.File
	// Keys is the path of the terminal to read keys from. If it can't be opened, only a signal ends
	// the display.
	Keys   string
	Colour bool
}

// Show draws the views from fetch, each second and when the window is resized. After the first
// view, an error of fetch is shown with the last view: cleave may be restarting. It returns when
// ctx ends or the terminal hangs up, which is no error, and restores the terminal, even after a
// panic.
func (t Terminal) Show(ctx context.Context, fetch func(context.Context) (View, error)) (err error) {
	view, err := fetch(ctx)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, hangups()...)
	defer stop()
	keys, restore, err := openKeys(t.Keys)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, restore()) }()
	if _, err := io.WriteString(t.Out, enter); err != nil {
		return fmt.Errorf("draw on the terminal: %w", err)
	}
	defer func() {
		if _, failed := io.WriteString(t.Out, leave); failed != nil && err == nil {
			err = fmt.Errorf("leave the terminal as it was: %w", failed)
		}
	}()

	news := make(chan View)
	all, ctx := errgroup.WithContext(ctx)
	part := func(do func() error) {
		all.Go(func() (err error) {
			defer func() { err = errors.Join(err, mistake(recover())) }()
			return do()
		})
	}
	part(func() error {
		defer stop()
		return t.draw(ctx, view, news)
	})
	part(func() error {
		poll(ctx, view, fetch, news)
		return nil
	})
	if keys != nil {
		part(func() error {
			defer stop()
			return waitForEnd(ctx, keys)
		})
	}
	return all.Wait()
}

// hangups are signals that would end the program without restoring the terminal. nohup(1) makes it
// ignore the first one, which stays so.
func hangups() []os.Signal {
	out := []os.Signal{syscall.SIGQUIT}
	if !signal.Ignored(syscall.SIGHUP) {
		out = append(out, syscall.SIGHUP)
	}
	return out
}

// mistake turns a recovered panic into an error, so that the terminal is restored before the error
// is printed.
func mistake(recovered any) error {
	if recovered == nil {
		return nil
	}
	return fmt.Errorf("panic: %v\n%s", recovered, debug.Stack())
}

// draw draws until ctx ends.
func (t Terminal) draw(ctx context.Context, view View, news <-chan View) error {
	resized := make(chan os.Signal, 1)
	signal.Notify(resized, syscall.SIGWINCH)
	defer signal.Stop(resized)
	for {
		width, height := t.size()
		if _, err := io.WriteString(t.Out, drawing(view.Screen(width, height, t.Colour), height)); err != nil {
			return fmt.Errorf("draw on the terminal: %w", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-resized:
		case view = <-news:
		}
	}
}

// drawing draws lines over the present content of a screen of this height.
func drawing(lines []string, height int) string {
	var b strings.Builder
	b.WriteString(begin)
	for i, text := range lines {
		if i > 0 {
			b.WriteString("\r\n")
		}
		b.WriteString(restOfLine + text)
	}
	if len(lines) < height {
		b.WriteString("\r\n" + restOfScreen)
	}
	return b.String()
}

func (t Terminal) size() (width, height int) {
	err := onDescriptor(t.Out, func(fd int) {
		if w, h, err := term.GetSize(fd); err == nil {
			width, height = w, h
		}
	})
	if err != nil || width <= 0 || height <= 0 {
		return usualWidth, usualHeight
	}
	return width, height
}

// poll fetches views until ctx ends.
func poll(ctx context.Context, last View, fetch func(context.Context) (View, error), news chan<- View) {
	tick := time.NewTicker(redrawEvery)
	defer tick.Stop()
	for wait.On(ctx, tick.C) {
		view, err := fetch(ctx)
		if err == nil {
			last = view
		} else {
			view = last
			view.Problems = append([]string{fmt.Sprintf("this is of %s: %s", last.At.UTC().Format("15:04:05 UTC"), err)}, last.Problems...)
		}
		select {
		case <-ctx.Done():
			return
		case news <- view:
		}
	}
}

// openKeys opens a terminal to read each key as it is pressed, without echo. restore reverts that.
func openKeys(path string) (keys *os.File, restore func() error, _ error) {
	f, err := os.OpenFile(path, os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil || f.SetReadDeadline(time.Time{}) != nil {
		// There is no controlling terminal, or reads from it can't be interrupted.
		if f != nil {
			err = f.Close()
			return nil, func() error { return err }, nil
		}
		return nil, func() error { return nil }, nil
	}
	var before *term.State
	var failed error
	if err := onDescriptor(f, func(fd int) { before, failed = term.MakeRaw(fd) }); err != nil || failed != nil {
		return nil, nil, errors.Join(fmt.Errorf("read keys from the terminal: %w", errors.Join(err, failed)), f.Close())
	}
	return f, func() error {
		var failed error
		if err := onDescriptor(f, func(fd int) { failed = term.Restore(fd, before) }); err != nil || failed != nil {
			failed = fmt.Errorf("leave the terminal as it was (`reset` does it): %w", errors.Join(err, failed))
		}
		return errors.Join(failed, f.Close())
	}, nil
}

// waitForEnd waits for a key that ends the display, or for ctx.
func waitForEnd(ctx context.Context, keys *os.File) error {
	defer context.AfterFunc(ctx, func() {
		_ = keys.SetReadDeadline(time.Unix(1, 0)) //nolint:errcheck // this was tested when the terminal was opened
	})()
	typed := make([]byte, 64)
	for {
		n, err := keys.Read(typed)
		if strings.ContainsAny(string(typed[:n]), "qQ"+string(rune(interrupt))) {
			return nil
		}
		if err != nil {
			return nil // the terminal is gone, or ctx has ended: both end the display
		}
	}
}

// onDescriptor calls do with a file's descriptor. [os.File.Fd] would make its reads
// uninterruptible.
func onDescriptor(f *os.File, do func(fd int)) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	return conn.Control(func(fd uintptr) { do(int(fd)) })
}
