package inplace

import (
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

const (
	// lookPeriod is how often the names are checked without a reason, and blindPeriod
	// how often if the kernel reports no changes: a node can run out of inotify(7)
	// resources.
	lookPeriod  = 10 * time.Second
	blindPeriod = 200 * time.Millisecond
)

// Redirector keeps cleave's socket in the runtime's place: whenever the runtime recreates
// its own, the names are exchanged again.
type Redirector struct {
	names Names
	log   *zap.Logger
	state atomic.Pointer[State]

	// given is the access that was last set on both sockets, nil before the first time.
	given *unixsock.Access
}

// State is the state of the names.
type State struct {
	// Taken says that callers reach cleave.
	Taken bool
	// Problem says why they don't, empty if the runtime is merely not running.
	Problem string
}

// NewRedirector returns a Redirector that has not changed anything yet.
func NewRedirector(names Names, log *zap.Logger) *Redirector {
	k := &Redirector{names: names, log: log}
	k.state.Store(&State{})
	return k
}

// Names are the names that it maintains.
func (k *Redirector) Names() Names { return k.names }

// State is the state at the last check.
func (k *Redirector) State() State { return *k.state.Load() }

// Run maintains the names until ctx ends, and leaves them as they are then: a socket
// of the service manager keeps listening.
func (k *Redirector) Run(ctx context.Context) {
	period, aim, changed := lookPeriod, func() error { return nil }, (<-chan struct{})(nil)
	f, err := watchFolder(filepath.Dir(k.names.Place))
	if err != nil {
		k.log.Warn("the runtime's folder is looked at again and again, because it can't be watched", zap.Error(err))
		period = blindPeriod
	} else {
		aim, changed = f.aim, f.changed
		read := make(chan struct{})
		go func() { defer close(read); f.read() }()
		defer func() {
			if err := f.close(); err != nil {
				k.log.Warn("the runtime's folder stays watched", zap.Error(err))
			}
			<-read
		}()
	}
	tick := time.NewTicker(period)
	defer tick.Stop()
	for {
		if err := aim(); err != nil {
			k.log.Warn("changes in the runtime's folder are noticed late", zap.Error(err))
		}
		k.look()
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-tick.C:
		}
	}
}

// look exchanges the names if that is necessary.
func (k *Redirector) look() {
	var s State
	err := k.follow()
	if err == nil {
		s.Taken, err = k.names.takeAfter(k.alike)
	}
	if err != nil {
		s.Problem = err.Error()
	}
	before := k.state.Swap(&s)
	switch {
	case s.Problem != "" && s.Problem != before.Problem:
		k.log.Warn("callers reach the runtime past cleave", zap.Error(err))
	case s.Taken && !before.Taken:
		k.log.Info("cleave's socket is in the runtime's place", zap.String("socket", k.names.Place))
	case !s.Taken && before.Taken:
		k.log.Info("the runtime has stopped and taken its socket's name away", zap.String("socket", k.names.Place))
	}
}

// alike gives cleave's socket the owner and mode of the runtime's, before their names
// are exchanged: only then does a later difference show what the runtime has set.
func (k *Redirector) alike(at string) error {
	runtimes, err := unixsock.AccessOf(at)
	if err != nil {
		return err
	}
	own, err := unixsock.AccessOf(k.names.Own)
	if err == nil {
		err = give(k.names.Own, own, runtimes)
	}
	k.given = &runtimes
	return err
}

// follow gives both sockets the owner and mode that the runtime wants for its own.
// The runtime sets them by name after it has created the socket (containerd, pkg/sys,
// GetLocalListener), and by then the name may lead to cleave's: so any difference
// from the last common values was set by the runtime, on either socket.
func (k *Redirector) follow() error {
	if !same(k.names.Place, k.names.Own) {
		return nil // it does not run, or alike is due
	}
	own, err := unixsock.AccessOf(k.names.Own)
	if err != nil {
		return err
	}
	runtimes, err := unixsock.AccessOf(k.names.behind())
	if err != nil {
		return nil // it does not run
	}
	want := merge(k.given, runtimes, own)
	k.given = &want
	return errors.Join(give(k.names.Own, own, want), give(k.names.behind(), runtimes, want))
}

// give changes a socket's access if it differs. If the socket was recreated
// meanwhile, the next check does it.
func give(path string, now, want unixsock.Access) error {
	if now == want {
		return nil
	}
	id, err := unixsock.IDOf(path)
	if err == nil {
		err = want.Apply(path, id)
	}
	if errors.Is(err, unixsock.ErrReplaced) {
		return nil
	}
	return err
}

// merge takes from cleave's socket what was changed there since both had the same
// access, and the rest from the runtime's.
func merge(given *unixsock.Access, runtimes, own unixsock.Access) unixsock.Access {
	if given == nil {
		return own // it was in the runtime's place before this process started
	}
	want := runtimes
	if own.UID != given.UID {
		want.UID = own.UID
	}
	if own.GID != given.GID {
		want.GID = own.GID
	}
	if own.Mode != given.Mode {
		want.Mode = own.Mode
	}
	return want
}
