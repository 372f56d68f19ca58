package registry

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"

	"io/fs"
	"sync/atomic"

	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"golang.org/x/sync/errgroup"
)

// hostTimeout is how long one mirror or server may take to answer.
const hostTimeout = 5 * time.Second

// Answer says whether a registry has an image. A greater one speaks more for it.
type Answer int

// The answers.
const (
	// Unreachable is that of a registry that is down, Missing that of one without the image.
	Unreachable Answer = iota - 2
	Missing
	// Unknown is no answer: it is late, or the registry limits requests.
	Unknown
	// NotAsked is that for [ErrNoMirrors].
	NotAsked
	// Private is that of a registry that is up, and wants credentials. Only the kubelet has those.
	Private
	Present
)

// Name is a name of an image with a tag or a digest, and the digest that it has on the node.
type Name struct{ Name, Digest string }

// host is a mirror or the server of a registry, for one round of questions.
type host struct {
	remotes.Resolver
	// down spares the further questions its timeout.
	down atomic.Bool
}

// ask asks the hosts of a registry, and returns the best answer. containerd's resolver would put a mirror's "not found"
// before the server's demand for credentials.
func ask(ctx context.Context, hosts []*host, name reference.Named, digest string) Answer {
	best := Unreachable
	for i := 0; i < len(hosts) && best != Present; i++ {
		answer, found := hosts[i].resolve(ctx, name.String())
		if answer == Present && found != digest { // the tag has moved
			answer, _ = hosts[i].resolve(ctx, name.Name()+"@"+digest)
		}
		best = max(best, answer)
	}
	return best
}

// resolve asks for the headers of a manifest, which registries do not count as a pull.
func (h *host) resolve(ctx context.Context, name string) (_ Answer, digest string) {
	if h.down.Load() {
		return Unreachable, ""
	}
	asking, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	_, target, err := h.Resolve(asking, name)
	refusal, _ := errors.AsType[remoteerrors.ErrUnexpectedStatus](err)
	switch code := refusal.StatusCode; {
	case err == nil:
		return Present, target.Digest.String()
	case ctx.Err() != nil, code == http.StatusTooManyRequests, errors.Is(err, fs.ErrPermission):
		return Unknown, ""
	case errors.Is(err, docker.ErrInvalidAuthorization), code == http.StatusUnauthorized, code == http.StatusForbidden:
		return Private, ""
	case errdefs.IsNotFound(err):
		return Missing, ""
	case asking.Err() != nil:
		h.down.Store(true)
	}
	return Unreachable, ""
}

// askAll asks one registry for some names, and passes on each answer that it gets.
func askAll(ctx context.Context, all []docker.RegistryHost, names map[Name]reference.Named, answered func(Name, Answer)) {
	var hosts []*host
	for _, h := range all {
		hosts = append(hosts, &host{Resolver: resolverOf(func(string) ([]docker.RegistryHost, error) { return []docker.RegistryHost{h}, nil })})
	}
	var workers errgroup.Group
	workers.SetLimit(atOnce)
	for name, parsed := range names {
		workers.Go(func() error {
			defer survive()
			answered(name, ask(ctx, hosts, parsed, name.Digest))
			return nil
		})
	}
	_ = workers.Wait() //nolint:errcheck // none fails
}

// survive leaves an answer unknown after a panic: what a registry sends must not take the proxy down.
func survive() { _ = recover() } //nolint:errcheck // see above
