// Package inplace puts cleave's socket in the place of the socket of a runtime that
// can't be configured to listen elsewhere: a containerd that is the child of k3s, rke2,
// k0s or microk8s. The names of the two sockets are exchanged, so that new callers reach
// cleave; existing connections continue, and nothing is restarted.
//
// It works with names of sockets, and with no protocol.
package inplace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

const (
	// behindName is the name of the runtime's socket while cleave's has its original one.
	behindName = "behind-cleave.sock"
	// spareName is the third name that an exchange needs. It is left behind if the
	// process is killed meanwhile.
	spareName = "behind-cleave.next"
	// listenLimit is how long a new socket may take to listen, on a busy machine,
	// before it counts as dead. This wait is only needed after an interrupted
	// exchange, or if no runtime runs.
	listenLimit = time.Second
	// moves bounds how often an exchange is retried because the runtime recreated
	// its socket at that moment.
	moves = 10
)

// Names are the paths of the sockets. All must be on one mount: names are created with link(2).
type Names struct {
	// Place is the path at which callers expect the runtime. The runtime creates
	// its socket there at each start, and deletes the path when it stops, whatever
	// is there by then.
	Place string
	// Own is cleave's socket. It keeps this name.
	Own string
}

// Behind is the second name of the runtime's socket, which only this package deletes.
// cleave reaches the runtime through it.
func Behind(place string) string { return filepath.Join(filepath.Dir(place), behindName) }

func (n Names) behind() string { return Behind(n.Place) }
func (n Names) spare() string  { return filepath.Join(filepath.Dir(n.Place), spareName) }

// Take makes Place lead to cleave's socket, if a runtime's is there, and reports whether
// it does now: there is none while the runtime does not run. Both sockets have a name at
// every moment, so the process may be killed anywhere; the next call completes the
// exchange.
func (n Names) Take() (bool, error) { return n.takeAfter(func(string) error { return nil }) }

// takeAfter calls alike before each exchange, with the present name of the runtime's socket.
func (n Names) takeAfter(alike func(runtimes string) error) (bool, error) {
	unlock, err := n.lock()
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer unlock()
	for range moves {
		done, err := n.take(alike)
		if errors.Is(err, fs.ErrNotExist) {
			// The runtime has stopped or started meanwhile, unless it is our own socket
			// that is missing.
			if _, err := unixsock.IDOf(n.Own); err != nil {
				return false, fmt.Errorf("put cleave's socket in the place of %s: %w", n.Place, err)
			}
			if _, err := os.Lstat(n.Place); errors.Is(err, fs.ErrNotExist) {
				return false, n.tidy()
			}
			continue
		}
		if done || err != nil {
			return done, err
		}
	}
	return false, fmt.Errorf("%s is made anew again and again", n.Place)
}

// take is one attempt.
func (n Names) take(alike func(runtimes string) error) (bool, error) {
	if err := n.tidy(); err != nil {
		return false, err
	}
	own, err := unixsock.IDOf(n.Own)
	if err != nil {
		return false, err
	}
	found, release, err := hold(n.Place)
	if err != nil {
		return false, err
	}
	defer release()
	if found == own {
		return true, nil
	}
	runtimes, err := n.holdsRuntime()
	if err != nil {
		return false, err
	}
	at := n.behind()
	if runtimes {
		at = n.Place
	}
	if err := alike(at); err != nil {
		return false, err
	}
	if runtimes {
		// Create a link first, so that the runtime's socket has a name whatever happens next.
		if err := os.Link(n.Place, n.spare()); err != nil {
			return false, err
		}
		if err := move(n.spare(), n.behind()); err != nil {
			return false, err
		}
	}
	out, err := n.exchange(n.Own)
	if err != nil {
		return false, err
	}
	if out != found {
		// The runtime recreated its socket just before the exchange.
		return true, move(n.spare(), n.behind())
	}
	return true, removed(n.spare())
}

// holdsRuntime reports whether Place leads to the runtime's socket, and not to one that
// an earlier cleave left there: that one is dead while the runtime answers through its
// second name. If both answer nothing may be done, because one of them would lose its
// only name: an earlier cleave may still have calls.
func (n Names) holdsRuntime() (bool, error) {
	switch {
	case same(n.Place, n.behind()), !answers(n.behind()):
		return true, nil
	case !answersSoon(n.Place):
		return false, nil
	}
	return false, fmt.Errorf("another process than the runtime on %s answers on %s", n.behind(), n.Place)
}

// GiveBack makes Place lead to the runtime's socket again, and deletes its second name.
// It is called when cleave no longer listens. A runtime that has recreated its socket
// meanwhile keeps that, and one that does not run gets no name: it creates one when it
// starts.
func (n Names) GiveBack() error {
	unlock, err := n.lock()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer unlock()
	for range moves {
		if done, err := n.giveBack(); done || err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return fmt.Errorf("%s is made anew again and again", n.Place)
}

// giveBack is one attempt. The file at Place is held open before it is checked: only a
// file found to be cleave's may lose its name, and not one that was created since.
func (n Names) giveBack() (bool, error) {
	if err := n.tidy(); err != nil {
		return false, err
	}
	if same(n.Place, n.behind()) {
		return true, removed(n.behind())
	}
	found, release, err := hold(n.Place)
	if errors.Is(err, fs.ErrNotExist) {
		if !answersSoon(n.behind()) {
			return true, nil
		}
		if err := os.Link(n.behind(), n.Place); err != nil && !errors.Is(err, fs.ErrExist) {
			return false, err
		}
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer release()
	own, err := unixsock.IDOf(n.Own)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if found != own && answersSoon(n.Place) || !answersSoon(n.behind()) {
		return true, nil
	}
	out, err := n.exchange(n.behind())
	if err != nil {
		return false, err
	}
	if out != found {
		// The runtime recreated its socket just before the exchange.
		return false, exchange(n.spare(), n.Place)
	}
	return true, errors.Join(removed(n.spare()), removed(n.behind()))
}

// exchange gives the name Place to the socket that also has the name from, and the third
// name to the one that was at Place, which it returns.
func (n Names) exchange(from string) (unixsock.ID, error) {
	if err := os.Link(from, n.spare()); err != nil {
		return unixsock.ID{}, err
	}
	if err := exchange(n.spare(), n.Place); err != nil {
		return unixsock.ID{}, err
	}
	return unixsock.IDOf(n.spare())
}

// tidy completes an interrupted exchange: the third name is left only if a process was
// killed. It may be the only name of a runtime's socket.
func (n Names) tidy() error {
	if _, err := os.Lstat(n.spare()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, other := range []string{n.Own, n.Place, n.behind()} {
		if same(n.spare(), other) {
			return removed(n.spare())
		}
	}
	if answersSoon(n.spare()) {
		return move(n.spare(), n.behind())
	}
	return removed(n.spare())
}

// lock excludes other processes that do the same. The kernel releases it if the process is killed.
func (n Names) lock() (unlock func(), _ error) {
	folder, err := os.Open(filepath.Dir(n.Place))
	if err != nil {
		return nil, err
	}
	for {
		err = unix.Flock(int(folder.Fd()), unix.LOCK_EX)
		if !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", folder.Name(), err), folder.Close())
	}
	return func() { _ = folder.Close() }, nil //nolint:errcheck // it was only read
}

// hold returns the ID of the socket at a path itself. Until release no other file gets the same ID.
func hold(path string) (_ unixsock.ID, release func(), _ error) {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return unixsock.ID{}, nil, fmt.Errorf("look at %s: %w", path, err)
	}
	release = func() { _ = unix.Close(fd) } //nolint:errcheck // nothing was written
	var st unix.Stat_t
	err = unix.Fstat(fd, &st)
	if err == nil && st.Mode&unix.S_IFMT != unix.S_IFSOCK {
		err = unixsock.ErrNotSocket
	}
	if err != nil {
		release()
		return unixsock.ID{}, nil, fmt.Errorf("look at %s: %w", path, err)
	}
	return unixsock.ID{Device: st.Dev, Inode: st.Ino}, release, nil
}

// answers reports whether connections are accepted. A socket that can't be checked counts as alive.
func answers(path string) bool {
	alive, err := unixsock.Alive(path)
	return alive || err != nil
}

// answersSoon gives a new socket the time to listen (bind(2), listen(2)).
func answersSoon(path string) bool {
	limit := time.Now().Add(listenLimit)
	for !answers(path) {
		if time.Now().After(limit) {
			return false
		}
		<-time.After(time.Millisecond)
	}
	return true
}

// same reports whether two paths lead to one file.
func same(a, b string) bool {
	first, err := unixsock.IDOf(a)
	if err != nil {
		return false
	}
	second, err := unixsock.IDOf(b)
	return err == nil && first == second
}

func exchange(a, b string) error {
	if err := unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE); err != nil {
		return fmt.Errorf("exchange the names %s and %s: %w", a, b, err)
	}
	return nil
}

// move renames a file and replaces the target. If both are names of one file, rename(2)
// would leave both.
func move(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return removed(from)
}

// removed deletes a name if it exists.
func removed(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
