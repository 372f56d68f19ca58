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
	// Missing is that of a registry without the image, Unreachable that of one that is down or blocked.
	Missing Answer = iota - 2
	Unreachable
	// Unknown is no answer: it is late, or the registry limits requests.
	Unknown
	// Unreadable says that containerd's settings for it can't be read.
	Unreadable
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
	docker.Authorizer
	// challenged says that it has asked for credentials. A refusal without that may be a firewall's.
	challenged atomic.Bool
	// down spares the further questions its timeout.
	down atomic.Bool
}

// AddResponses implements [docker.Authorizer].
func (h *host) AddResponses(ctx context.Context, responses []*http.Response) error {
	h.challenged.Store(true)
	return h.Authorizer.AddResponses(ctx, responses)
}

// ask asks the mirrors and the server of a registry, and returns the best answer. containerd's resolver would put a mirror's "not found"
// before the server's demand for credentials.
func ask(ctx context.Context, hosts []*host, name reference.Named, digest string) Answer {
	best := Missing
	for i := 0; i < len(hosts) && best != Present; i++ {
		answer, found := hosts[i].resolve(ctx, name.String())
		if answer == Present && found != digest { // the tag has moved
			answer, _ = hosts[i].resolve(ctx, name.Name()+"@"+digest)
		}
		if i == len(hosts)-1 && answer == Missing && best == Private {
			return Missing // that a mirror wants credentials says nothing against the server's answer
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
	case errors.Is(err, docker.ErrInvalidAuthorization), code == http.StatusUnauthorized, code == http.StatusForbidden && h.challenged.Load():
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
		one := &host{Authorizer: h.Authorizer}
		if h.Authorizer != nil {
			h.Authorizer = one
		}
		one.Resolver, hosts = resolverOf(func(string) ([]docker.RegistryHost, error) { return []docker.RegistryHost{h}, nil }), append(hosts, one)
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
