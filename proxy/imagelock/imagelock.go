// Package imagelock protects images that are about to be used from being deleted.
// It records which images callers of the CRI name, and serialises a deletion with
// the calls that create a container from the same image: containerd removes an
// image that is in use without a check, and between the kubelet's ImageStatus and
// its CreateContainer nothing shows that it will be used (KSS-22).
//
// It keeps names in memory and decodes requests. Only cleave itself may import it.
package imagelock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

const (
	// maxNames bounds how many names are remembered; a kubelet uses some
	// hundred. Beyond it every image counts as named.
	maxNames = 10_000
)

var (
	// ErrNamed says that a call has named the image recently, or is doing so.
	ErrNamed = errors.New("it was named by a call lately")
	// ErrBlind says that not all calls of the last minutes were seen.
	ErrBlind = errors.New("not all calls of the last minutes were seen")
	// errDeleting is the answer for a container whose image is being deleted for
	// longer than a call may be delayed.
	errDeleting = errors.New("its image is being deleted; call again")
)

// Mention is the name of an image as a call used it.
type Mention struct {
	Name   string
	Method string
	At     time.Time
}

// Locks records which images calls have named. Its methods may be called from several goroutines.
type Locks struct {
	mu sync.Mutex
	// named are the mentions, by the name used; inFlight counts the calls in progress.
	named map[string]*entry // guarded by mu
	// deleting are the deletions in progress.
	deleting map[*deletion]struct{} // guarded by mu
	// blindUntil: until then, calls that were not seen may have named any image.
	blindUntil time.Time // guarded by mu
	// prunedAt is when old mentions were last dropped; guarded by mu.
	prunedAt time.Time
	// first is the initial value of blindUntil: only that one may be lifted by a predecessor's
	// record.
	first time.Time

	removals removals // guarded by mu
}

type entry struct {
	Mention
	inFlight int
}

type deletion struct {
	names map[string]bool // as keys returns them
	ids   []string        // hexadecimal digits of image IDs
	done  chan struct{}
}

// New returns an empty book. Earlier calls are unknown: until Window has passed,
// or Restore is called, no image may be deleted.
func New() *Locks {
	first := time.Now().Add(Window)
	return &Locks{named: map[string]*entry{}, deleting: map[*deletion]struct{}{}, blindUntil: first, first: first}
}

// Restore adds what a predecessor saw. complete says that it saw all calls until
// its end, because it was the only way to the runtime and has ended regularly.
// Mentions in the future count as present.
func (l *Locks) Restore(list []Mention, complete bool) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range list {
		if m.At.After(now) {
			m.At = now
		}
		if now.Sub(m.At) < Window {
			l.noteLocked(m)
		}
	}
	if complete && l.blindUntil.Equal(l.first) {
		l.blindUntil = time.Time{}
	}
}

// Mentions are the mentions within Window, ordered by name.
func (l *Locks) Mentions() []Mention {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []Mention
	for _, e := range l.named {
		if e.inFlight > 0 {
			out = append(out, Mention{Name: e.Name, Method: e.Method, At: now})
		} else if now.Sub(e.At) < Window {
			out = append(out, e.Mention)
		}
	}
	slices.SortFunc(out, func(a, b Mention) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// Hold has the type of the proxy's HoldFunc.
type Hold = func(ctx context.Context, request []byte) (ended func(), err error)

// Holds returns the holds for calls, by full method name: all are recorded, and
// those that need an image wait while it is being deleted.
func (l *Locks) Holds() map[string]Hold {
	return map[string]Hold{
		runtimeapi.ImageService_RemoveImage_FullMethodName: l.noteRemoval,
		runtimeapi.ImageService_ImageStatus_FullMethodName: func(ctx context.Context, request []byte) (func(), error) {
			var r runtimeapi.ImageStatusRequest
			if proto.Unmarshal(request, &r) != nil {
				return nil, nil // left to the runtime to refuse
			}
			// After a deletion the answer makes the kubelet pull the image. If
			// the deletion takes too long, the call is made all the same.
			const method = "ImageStatus"
			names := namesOf(r.GetImage())
			ended, err := l.wait(ctx, method, names)
			if err != nil {
				ended = l.hold(method, names)
			}
			return ended, nil
		},
		runtimeapi.ImageService_PullImage_FullMethodName: func(ctx context.Context, request []byte) (func(), error) {
			var r runtimeapi.PullImageRequest
			if proto.Unmarshal(request, &r) != nil {
				return nil, nil
			}
			return l.wait(ctx, "PullImage", namesOf(r.GetImage()))
		},
		runtimeapi.RuntimeService_CreateContainer_FullMethodName: func(ctx context.Context, request []byte) (func(), error) {
			var r runtimeapi.CreateContainerRequest
			if proto.Unmarshal(request, &r) != nil {
				return nil, nil
			}
			names := namesOf(r.GetConfig().GetImage())
			for _, m := range r.GetConfig().GetMounts() {
				names = append(names, namesOf(m.GetImage())...)
			}
			return l.wait(ctx, "CreateContainer", names)
		},
	}
}

func namesOf(s *runtimeapi.ImageSpec) []string {
	return slices.DeleteFunc([]string{s.GetImage(), s.GetUserSpecifiedImage(), s.GetImageRef()}, func(n string) bool { return n == "" })
}

// hold records names as used by a call in progress.
func (l *Locks) hold(method string, names []string) (ended func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.holdLocked(method, names)
}

func (l *Locks) holdLocked(method string, names []string) (ended func()) {
	now := time.Now()
	held := make([]*entry, 0, len(names))
	for _, n := range names {
		if e := l.noteLocked(Mention{Name: n, Method: method, At: now}); e != nil {
			e.inFlight++
			held = append(held, e)
		}
	}
	return sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, e := range held {
			e.inFlight--
			e.At = time.Now() // the window begins when the call has ended
		}
	})
}

// wait calls hold as soon as none of the images is being deleted.
func (l *Locks) wait(ctx context.Context, method string, names []string) (ended func(), err error) {
	for {
		l.mu.Lock()
		d := l.deletionLocked(names)
		if d == nil {
			ended := l.holdLocked(method, names)
			l.mu.Unlock()
			return ended, nil
		}
		l.mu.Unlock()
		select {
		case <-d.done:
		case <-ctx.Done():
			return nil, fmt.Errorf("%s of %q: %w", method, names, errDeleting)
		}
	}
}

func (l *Locks) deletionLocked(names []string) *deletion {
	for d := range l.deleting {
		if slices.ContainsFunc(names, d.means) {
			return d
		}
	}
	return nil
}

// noteLocked records a mention. nil means that there are too many, and that every
// image therefore counts as named for a while.
func (l *Locks) noteLocked(m Mention) *entry {
	e := l.named[m.Name]
	if e == nil {
		if now := time.Now(); len(l.named) >= maxNames || now.Sub(l.prunedAt) >= Window {
			l.prunedAt = now
			maps.DeleteFunc(l.named, func(_ string, e *entry) bool { return e.inFlight == 0 && now.Sub(e.At) >= Window })
		}
		if len(l.named) >= maxNames {
			l.blindUntil = m.At.Add(Window)
			return nil
		}
		e = &entry{}
		l.named[m.Name] = e
	}
	e.Mention = m
	return e
}

// Named says why an image must stay, given all its names: ID, tags and digests.
// The error wraps ErrNamed or ErrBlind.
func (l *Locks) Named(names []string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.namedLocked(newDeletion(names))
}

// Blind says why any image may have been named by a call that was not seen; nil
// if all calls were seen. The error wraps ErrBlind.
func (l *Locks) Blind() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.blindLocked(time.Now())
}

func (l *Locks) blindLocked(now time.Time) error {
	if left := l.blindUntil.Sub(now); left > 0 {
		return fmt.Errorf("%w; they will be in %s", ErrBlind, left.Round(time.Second))
	}
	return nil
}

func (l *Locks) namedLocked(d *deletion) error {
	now := time.Now()
	if err := l.blindLocked(now); err != nil {
		return err
	}
	var newest *entry
	for _, e := range l.named {
		if (e.inFlight > 0 || now.Sub(e.At) < Window) && d.means(e.Name) && (newest == nil || newest.inFlight == 0 && e.At.After(newest.At) || e.inFlight > 0) {
			newest = e
		}
	}
	switch {
	case newest == nil:
		return nil
	case newest.inFlight > 0:
		return fmt.Errorf("%w: %s of %q is under way", ErrNamed, newest.Method, newest.Name)
	default:
		return fmt.Errorf("%w: %s of %q, %s ago", ErrNamed, newest.Method, newest.Name, now.Sub(newest.At).Round(time.Second))
	}
}

// Delete lets the caller delete the image with these names, unless it must stay
// (see Named). Until release is called, calls that name it wait.
func (l *Locks) Delete(names []string) (release func(), err error) {
	d := newDeletion(names)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.namedLocked(d); err != nil {
		return nil, err
	}
	l.deleting[d] = struct{}{}
	return sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.deleting, d)
		close(d.done)
	}), nil
}

func newDeletion(names []string) *deletion {
	d := &deletion{names: map[string]bool{}, done: make(chan struct{})}
	for _, n := range names {
		for _, k := range keys(n) {
			d.names[k] = true
		}
		if hex := strings.TrimPrefix(n, algorithm); isHex(hex) {
			d.ids = append(d.ids, hex)
		}
	}
	return d
}

// Matcher returns a function that says whether a name in a call or a pod may refer to the image with these names.
func Matcher(names []string) func(name string) bool { return newDeletion(names).means }

// means says whether a name in a call may refer to the image.
func (d *deletion) means(spoken string) bool {
	if slices.ContainsFunc(keys(spoken), func(k string) bool { return d.names[k] }) {
		return true
	}
	// containerd accepts any unique prefix of an ID (containerd, internal/cri/store/image: Get).
	hex := strings.TrimPrefix(spoken, algorithm)
	return isHex(hex) && slices.ContainsFunc(d.ids, func(id string) bool { return strings.HasPrefix(id, hex) })
}

const algorithm = "sha256:"

func isHex(s string) bool {
	return s != "" && strings.Trim(s, "0123456789abcdef") == ""
}

// keys are what different names of one image have in common, as containerd reads
// them: a short name implies docker.io and library, a missing tag implies latest,
// and next to a digest a tag is ignored. A digest alone is a key, too.
func keys(name string) []string {
	name, digest, _ := strings.Cut(name, "@")
	name = strings.TrimPrefix(strings.TrimPrefix(name, "index."), "docker.io/")
	name = strings.TrimPrefix(name, "library/")
	slash := strings.LastIndexByte(name, '/')
	colon := strings.LastIndexByte(name[slash+1:], ':')
	if digest != "" {
		if colon >= 0 {
			name = name[:slash+1+colon]
		}
		return []string{name + "@" + digest, digest}
	}
	if colon < 0 {
		name += ":latest"
	}
	return []string{name}
}
