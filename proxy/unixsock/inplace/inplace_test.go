package inplace

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// server listens as containerd does (pkg/sys, CreateUnixSocket): it deletes any file
// with its socket's name, also when it is closed. It sends its name to callers.
func server(t *testing.T, path, name string) *net.UnixListener {
	t.Helper()
	var l *net.UnixListener
	// Names may be given back between its two steps. Such a runtime ends, and is restarted.
	for starts := 1; l == nil; starts++ {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
		var err error
		l, err = net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
		if err != nil && (starts == 3 || !errors.Is(err, unix.EADDRINUSE)) {
			t.Fatal(err)
		}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(c, name) //nolint:errcheck // a caller that only checks whether it answers has disconnected
			_ = c.Close()                  //nolint:errcheck // as above
		}
	}()
	t.Cleanup(func() {
		_ = l.Close() //nolint:errcheck // most tests have closed it
		<-done
	})
	return l
}

// reached is the name of the server that answers at a path, "" if the path does not
// exist and "dead" if there is no server.
func reached(t *testing.T, path string) string {
	t.Helper()
	c, err := net.Dial("unix", path)
	if errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	if err != nil {
		return "dead"
	}
	defer c.Close() //nolint:errcheck // it was only read
	said, err := io.ReadAll(c)
	if err != nil {
		t.Fatal(err)
	}
	return string(said)
}

func names(t *testing.T) Names {
	t.Helper()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "run"), 0o755); err != nil {
		t.Fatal(err)
	}
	return Names{Place: filepath.Join(dir, "run", "containerd.sock"), Own: filepath.Join(dir, "cleave.sock")}
}

func (n Names) want(t *testing.T, place, behind string) {
	t.Helper()
	if at, back := reached(t, n.Place), reached(t, n.behind()); at != place || back != behind {
		t.Errorf("%s leads to %q and %s to %q, want %q and %q", filepath.Base(n.Place), at, behindName, back, place, behind)
	}
	if _, err := os.Lstat(n.spare()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the third name is left: %v", err)
	}
}

func link(t *testing.T, from, to string) {
	t.Helper()
	if err := os.Link(from, to); err != nil {
		t.Fatal(err)
	}
}

// TestNamesAfterAnything: whatever the runtime did and wherever a process was killed,
// after Take callers reach cleave and cleave reaches the runtime, and after GiveBack
// callers reach the runtime.
func TestNamesAfterAnything(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		// before creates the state; own is cleave's listener.
		before func(t *testing.T, n Names)
		// place and behind are the servers reached after Take, back the one reached
		// after GiveBack instead.
		place, behind, back string
	}{
		{"the runtime runs", func(t *testing.T, n Names) { server(t, n.Place, "runtime") }, "cleave", "runtime", "runtime"},
		{"no runtime", func(*testing.T, Names) {}, "", "", ""},
		{"killed with a link to the runtime's", func(t *testing.T, n Names) {
			server(t, n.Place, "runtime")
			link(t, n.Place, n.spare())
		}, "cleave", "runtime", "runtime"},
		{"killed before the exchange", func(t *testing.T, n Names) {
			server(t, n.Place, "runtime")
			link(t, n.Place, n.behind())
			link(t, n.Own, n.spare())
		}, "cleave", "runtime", "runtime"},
		{"killed after the exchange", func(t *testing.T, n Names) {
			server(t, n.Place, "runtime")
			link(t, n.Place, n.behind())
			link(t, n.Own, n.spare())
			if err := exchange(n.spare(), n.Place); err != nil {
				t.Fatal(err)
			}
		}, "cleave", "runtime", "runtime"},
		{"killed after an exchange for a socket made in that moment", func(t *testing.T, n Names) {
			server(t, n.Place, "old").SetUnlinkOnClose(false)
			link(t, n.Place, n.behind())
			server(t, n.Place, "runtime")
			link(t, n.Own, n.spare())
			if err := exchange(n.spare(), n.Place); err != nil {
				t.Fatal(err)
			}
		}, "cleave", "runtime", "runtime"},
		{"the runtime was started again", func(t *testing.T, n Names) {
			l := server(t, n.Place, "old")
			take(t, n)
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			server(t, n.Place, "runtime")
		}, "cleave", "runtime", "runtime"},
		{"the runtime has stopped", func(t *testing.T, n Names) {
			l := server(t, n.Place, "runtime")
			take(t, n)
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		}, "", "dead", ""},
		{"the runtime was killed", func(t *testing.T, n Names) {
			l := server(t, n.Place, "runtime")
			take(t, n)
			l.SetUnlinkOnClose(false)
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		}, "cleave", "dead", "cleave"},
		{"another cleave was there and has left its socket", func(t *testing.T, n Names) {
			server(t, n.Place, "runtime")
			earlier := Names{Place: n.Place, Own: n.Own + ".earlier"}
			l := server(t, earlier.Own, "earlier")
			take(t, earlier)
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		}, "cleave", "runtime", "runtime"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := names(t)
			server(t, n.Own, "cleave")
			tc.before(t, n)
			taken, err := n.Take()
			if err != nil || taken != (tc.place == "cleave") {
				t.Errorf("Take: %v, %v", taken, err)
			}
			n.want(t, tc.place, tc.behind)
			take(t, n) // again changes nothing
			n.want(t, tc.place, tc.behind)
		})
		t.Run(tc.name+", given back", func(t *testing.T) {
			t.Parallel()
			n := names(t)
			server(t, n.Own, "cleave")
			tc.before(t, n)
			if err := n.GiveBack(); err != nil {
				t.Error(err)
			}
			if got := reached(t, n.Place); got != tc.back {
				t.Errorf("callers reach %q, want %q", got, tc.back)
			}
			if got := reached(t, n.behind()); got == "runtime" {
				t.Error("the second name is left")
			}
		})
	}
}

func take(t *testing.T, n Names) {
	t.Helper()
	if _, err := n.Take(); err != nil {
		t.Fatal(err)
	}
}

// TestTakeRefuses: a file that is not a socket stays, and cleave's own socket has to exist.
func TestTakeRefuses(t *testing.T) {
	t.Parallel()
	n := names(t)
	server(t, n.Place, "runtime")
	if _, err := n.Take(); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a socket of cleave's: %v", err)
	}
	n.want(t, "runtime", "")
	server(t, n.Own, "cleave")
	n.Place += ".txt"
	if err := os.WriteFile(n.Place, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Take(); !errors.Is(err, unixsock.ErrNotSocket) {
		t.Errorf("a file that is no socket: %v", err)
	}
	if info, err := os.Lstat(n.Place); err != nil || !info.Mode().IsRegular() {
		t.Errorf("the file is not what it was: %v, %v", info, err)
	}
}

// TestTakeBesideAnother: while an earlier cleave still answers at Place, the runtime
// keeps its second name, and the place is taken once that cleave has ended.
func TestTakeBesideAnother(t *testing.T) {
	t.Parallel()
	n := names(t)
	server(t, n.Place, "runtime")
	earlier := Names{Place: n.Place, Own: n.Own + ".earlier"}
	l := server(t, earlier.Own, "earlier")
	take(t, earlier)
	server(t, n.Own, "cleave")
	if taken, err := n.Take(); err == nil || taken {
		t.Errorf("Take: %v, %v", taken, err)
	}
	n.want(t, "earlier", "runtime")
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	take(t, n)
	n.want(t, "cleave", "runtime")
}

// TestRedirector: the names are exchanged at each start of the runtime, even if the whole
// folder was deleted in between, and both sockets get the access that the runtime sets
// on its own by name.
func TestRedirector(t *testing.T) {
	t.Parallel()
	n := names(t)
	server(t, n.Own, "cleave")
	if err := os.Remove(filepath.Dir(n.Place)); err != nil {
		t.Fatal(err)
	}
	k := NewRedirector(n, zap.NewNop())
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); k.Run(ctx) }()
	defer func() {
		stop()
		<-ended
	}()
	until := func(what string, ok func() bool) {
		t.Helper()
		for limit := time.Now().Add(time.Minute); !ok(); <-time.After(time.Millisecond) {
			if time.Now().After(limit) {
				own, _ := unixsock.AccessOf(n.Own)           //nolint:errcheck // it is only shown
				runtimes, _ := unixsock.AccessOf(n.behind()) //nolint:errcheck // it is only shown
				t.Fatalf("%s does not come; cleave's socket has %v, the runtime's %v; %+v", what, own, runtimes, k.State())
			}
		}
	}
	for i, mode := range []fs.FileMode{0o660, 0o666, 0o600} {
		if err := os.MkdirAll(filepath.Dir(n.Place), 0o755); err != nil {
			t.Fatal(err)
		}
		l := server(t, n.Place, "runtime")
		if i == 0 { // otherwise at once, as containerd does it
			until("the exchange", func() bool { return same(n.Place, n.Own) })
		}
		if err := os.Chmod(n.Place, mode); err != nil {
			t.Fatal(err)
		}
		until("the exchange and the access", func() bool {
			own, err := unixsock.AccessOf(n.Own)
			runtimes, behindErr := unixsock.AccessOf(n.behind())
			return err == nil && behindErr == nil && same(n.Place, n.Own) && own.Mode == mode && runtimes.Mode == mode
		})
		if got := reached(t, n.Place); got != "cleave" {
			t.Errorf("callers reach %q", got)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		until("the runtime's end", func() bool { _, err := os.Lstat(n.Place); return err != nil })
		if err := os.RemoveAll(filepath.Dir(n.Place)); err != nil {
			t.Fatal(err)
		}
	}
}
