package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/daemon/handover"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
	"github.com/cleave-cri/cleave/systemd/activation"
)

// listeners are the sockets of a serving process.
type listeners struct {
	// runtime is the runtime's socket, whose owner and mode cleave's gets.
	runtime config.Endpoint
	log     *zap.Logger
	// offered are the service manager's sockets that were not taken yet.
	offered         activation.Sockets
	listen, control *socket
	// unused are the predecessor's sockets that this process does not serve.
	unused []*socket
	// place is nil if no socket is renamed.
	place *inplace.Redirector
	// listening says that cleave's socket exists and still belongs to this process.
	listening atomic.Bool
}

// socket is a socket that this process listens on.
type socket struct {
	*net.UnixListener
	// path and id identify its file. Any other file at the path is not cleave's and is left alone.
	path string
	id   unixsock.ID
	// made says that this process created it and did not inherit it.
	made bool
	// activated says that its file belongs to systemd (socket activation), which keeps
	// listening while no cleave does: connections wait there for the next one.
	activated bool
}

// activatedSuffix follows the id in the note of an activated socket.
const activatedSuffix = " kept"

// note is what a successor needs to know about the socket.
func (s *socket) note() string {
	if s.activated {
		return s.id.String() + activatedSuffix
	}
	return s.id.String()
}

// takeOrListen returns the predecessor's socket if that is the one at path, or the service
// manager's, and otherwise creates one there: the configured path has changed, or the predecessor's
// file was deleted. Inherited sockets that are not used go to ls.unused.
func (ls *listeners) takeOrListen(inherited *handover.Inheritance, name, path string, access unixsock.Access) (*socket, error) {
	old, err := takeSocket(inherited, name)
	if err != nil {
		return nil, err
	}
	if old != nil {
		if now, err := unixsock.IDOf(path); err == nil && now == old.id {
			old.path = path // the spelling may have changed
			return old, nil
		}
		ls.unused = append(ls.unused, old)
	}
	if l := ls.offered.Take(path); l != nil {
		id, err := unixsock.IDOf(path)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		return &socket{UnixListener: l, path: path, id: id, activated: true}, nil
	}
	return newSocket(path, access)
}

// takeSocket returns a socket of the predecessor, nil if there is none.
func takeSocket(inherited *handover.Inheritance, name string) (*socket, error) {
	f, note := inherited.Take(name)
	if f == nil {
		return nil, nil
	}
	l, err := net.FileListener(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("take over the %s socket: %w", name, err)
	}
	note, activated := strings.CutSuffix(note, activatedSuffix)
	id, err := unixsock.ParseID(note)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("take over the %s socket: %w", name, err), l.Close())
	}
	ul, ok := l.(*net.UnixListener)
	if !ok {
		return nil, errors.Join(fmt.Errorf("take over the %s socket: it is a %s socket", name, l.Addr().Network()), l.Close())
	}
	return &socket{UnixListener: ul, path: ul.Addr().String(), id: id, activated: activated}, nil
}

func newSocket(path string, access unixsock.Access) (*socket, error) {
	l, id, err := unixsock.Create(path, access)
	if err != nil {
		return nil, err
	}
	return &socket{UnixListener: l, path: path, id: id, made: true}, nil
}

// served are the sockets that this process serves.
func (ls *listeners) served() []*socket {
	return slices.DeleteFunc([]*socket{ls.listen, ls.control}, func(s *socket) bool { return s == nil })
}

// removeFiles deletes the files of sockets, as far as they still belong to these. The sockets have
// to be open, so that no other socket can have their inode numbers.
func removeFiles(sockets []*socket) error {
	var errs []error
	for _, s := range sockets {
		if !s.activated {
			errs = append(errs, unixsock.Remove(s.path, s.id))
		}
	}
	return errors.Join(errs...)
}

// giveUp deletes what this process created, because it won't serve.
func (ls *listeners) giveUp() error {
	var errs []error
	for _, s := range ls.served() {
		if s.made {
			errs = append(errs, removeFiles([]*socket{s}))
		}
		errs = append(errs, s.Close())
	}
	for _, s := range ls.unused {
		errs = append(errs, s.Close())
	}
	return errors.Join(errs...)
}

// closeUnconfigured closes sockets of the service manager that are not in the configuration. The
// manager keeps listening there, and clients that connect get no answer.
func (ls *listeners) closeUnconfigured() {
	for path := range ls.offered {
		ls.log.Warn("the service manager listens on a socket that the configuration does not name, and who connects there gets no answer: "+
			"set listen.endpoint to the ListenStream of cleave.socket; to move the socket, uninstall cleave and install it again", zap.String("socket", path))
	}
	if err := ls.offered.Close(); err != nil {
		ls.log.Warn("closing a socket of systemd failed", zap.Error(err))
	}
	ls.offered = nil
}

// removeUnused deletes the files of the predecessor's sockets that this process does not serve, now
// that it serves its own.
func (ls *listeners) removeUnused() {
	err := removeFiles(ls.unused)
	for _, s := range ls.unused {
		err = errors.Join(err, s.Close())
	}
	if err != nil {
		ls.log.Warn("removing a socket of the old process failed", zap.Error(err))
	}
	ls.unused = nil
}

// dialRuntime connects to the runtime, for the proxy and for cleave's own calls. It refuses a
// runtime.endpoint that leads to cleave itself, through a symlink or a mount: each call would loop
// for ever.
func (ls *listeners) dialRuntime(ctx context.Context) (net.Conn, error) {
	if err := ls.notOurs(); err != nil {
		return nil, err
	}
	conn, err := upstream.Plain(ls.runtime.Path())(ctx)
	if err == nil {
		ls.followAccess()
	}
	return conn, err
}

// notOurs returns an error if runtime.endpoint leads to a socket of cleave.
func (ls *listeners) notOurs() error {
	id, err := unixsock.Reached(ls.runtime.Path())
	if err != nil {
		return nil // nothing is there; the dial returns the reason
	}
	for _, s := range ls.served() {
		if s.id == id {
			return fmt.Errorf("runtime.endpoint %s leads to cleave's own socket %s: set it to containerd's",
				ls.runtime, s.path)
		}
	}
	return nil
}

// followAccess gives cleave's socket the owner and mode of the runtime's, which may have been
// created later. It is called at each connect to the runtime.
func (ls *listeners) followAccess() {
	if !ls.listening.Load() || ls.place != nil { // ls.place does the same, by what the runtime does to its socket's name
		return
	}
	access, err := unixsock.AccessOf(ls.runtime.Path())
	if err == nil {
		err = access.Apply(ls.listen.path, ls.listen.id)
	}
	if err != nil {
		ls.log.Warn("the socket's owner and mode don't follow the runtime's", zap.Error(err))
	}
}
