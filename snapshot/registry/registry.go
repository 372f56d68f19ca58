// Package registry asks for an image or its layers as containerd would: with its resolver, through
// its mirrors. It downloads no layer and stores no credentials. Only cleave itself may import it.
package registry

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	hostconfig "github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/net/http/httpproxy"
	"golang.org/x/sync/semaphore"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/lib/bounded"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// atOnce bounds the images that are asked for concurrently.
	atOnce = 16
	// The limits of one image.
	maxDocuments, maxDocumentBytes = 6, 1 << 20
	maxLayers, maxLayerBytes       = 256, 1 << 40
	// maxKnown bounds the remembered images.
	maxKnown = 128
)

// ErrNoMirrors says that containerd has no hosts.toml files, and may reach registries in another way.
var ErrNoMirrors = errors.New("containerd's mirrors are unknown: set its registry.config_path")

// Client asks registries. It is safe for concurrent use.
type Client struct {
	slots *semaphore.Weighted

	mu sync.Mutex
	// known are layers by the image's digest: registries count each download of a manifest.
	known map[string][]inventory.PullLayer // guarded by mu
}

// New returns a Client.
func New() *Client {
	return &Client{slots: semaphore.NewWeighted(atOnce), known: map[string][]inventory.PullLayer{}}
}

// Layers returns the layers of a pull for this platform. folders have containerd's hosts.toml files.
// environ is its environment, which may name a proxy.
func (c *Client) Layers(ctx context.Context, folders, environ []string, pull *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
	if len(folders) == 0 {
		return nil, ErrNoMirrors
	}
	ref, err := reference.ParseDockerRef(pull.GetImage().GetImage())
	if err != nil {
		return nil, err
	}
	if err := c.slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer c.slots.Release(1)
	ctx = quiet(ctx)
	resolver := resolverOf(hostsOf(ctx, folders, environ, pull.GetAuth()))
	name, target, err := resolver.Resolve(ctx, ref.String())
	if err != nil {
		return nil, fmt.Errorf("resolve %s: %w", ref, err)
	}
	c.mu.Lock()
	layers, ok := c.known[target.Digest.String()]
	c.mu.Unlock()
	if ok {
		return layers, nil
	}
	fetcher, err := resolver.Fetcher(ctx, name)
	if err == nil {
		layers, err = layersOf(ctx, &documents{fetcher: fetcher}, target)
	}
	if err != nil {
		return nil, fmt.Errorf("read the manifest of %s: %w", ref, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.known) >= maxKnown {
		clear(c.known)
	}
	c.known[target.Digest.String()] = layers
	return layers, nil
}

func resolverOf(hosts docker.RegistryHosts) remotes.Resolver {
	return docker.NewResolver(docker.ResolverOptions{Hosts: hosts, Headers: http.Header{"User-Agent": {"cleave"}}})
}

// hostsOf finds the mirrors and the server of a registry.
func hostsOf(ctx context.Context, folders, environ []string, auth *runtimeapi.AuthConfig) docker.RegistryHosts {
	return hostconfig.ConfigureHosts(ctx, hostconfig.HostOptions{
		Credentials: func(host string) (string, string, error) { return credentials(auth, host) },
		UpdateClient: func(c *http.Client) error { // that for tokens, too
			if t, ok := c.Transport.(*http.Transport); ok { // otherwise it is wrapped already
				t.Proxy = proxyOf(environ)
			}
			c.Transport = bounded.Transport{Next: c.Transport, Bytes: maxDocumentBytes}
			return nil
		},
		HostDir: func(host string) (string, error) {
			for _, root := range folders {
				if dir, err := hostconfig.HostDirFromRoot(root)(host); !errdefs.IsNotFound(err) {
					return dir, err
				}
			}
			return "", nil
		},
	})
}

// proxyOf is [http.ProxyFromEnvironment] for another process's environment, if that names a proxy.
func proxyOf(environ []string) func(*http.Request) (*url.URL, error) {
	values := map[string]string{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	get := func(name string) string { return cmp.Or(values[name], values[strings.ToLower(name)]) }
	config := httpproxy.Config{HTTPProxy: get("HTTP_PROXY"), HTTPSProxy: get("HTTPS_PROXY"), NoProxy: get("NO_PROXY")}
	if config.HTTPProxy == "" && config.HTTPSProxy == "" {
		return http.ProxyFromEnvironment
	}
	proxy := config.ProxyFunc()
	return func(r *http.Request) (*url.URL, error) { return proxy(r.URL) }
}

// quiet keeps the resolver from logging to standard error: a zero logger logs panics only.
func quiet(ctx context.Context) context.Context {
	return log.WithLogger(ctx, &log.Entry{Logger: zero(log.L.Logger)})
}

func zero[T any](*T) *T { return new(T) }

// credentials are the caller's, unless they are meant for another host.
func credentials(auth *runtimeapi.AuthConfig, host string) (user, secret string, _ error) {
	if address := auth.GetServerAddress(); address != "" {
		if meant, err := url.Parse(address); err != nil || meant.Host != host {
			return "", "", nil
		}
	}
	switch {
	case auth.GetUsername() != "":
		return auth.GetUsername(), auth.GetPassword(), nil
	case auth.GetIdentityToken() != "":
		return "", auth.GetIdentityToken(), nil
	}
	both, err := base64.StdEncoding.DecodeString(auth.GetAuth())
	user, secret, _ = strings.Cut(string(both), ":")
	return user, secret, err
}

func layersOf(ctx context.Context, from content.Provider, target ocispec.Descriptor) (out []inventory.PullLayer, _ error) {
	manifest, err := images.Manifest(ctx, from, target, platforms.Default())
	if err != nil {
		return nil, err
	}
	diffs, err := images.RootFS(ctx, from, manifest.Config)
	if err != nil {
		return nil, err
	}
	if len(diffs) != len(manifest.Layers) || len(diffs) > maxLayers {
		return nil, fmt.Errorf("it has %d layers, and its configuration %d", len(manifest.Layers), len(diffs))
	}
	for i, chain := range identity.ChainIDs(diffs) {
		l := manifest.Layers[i]
		if l.Size < 0 || l.Size > maxLayerBytes || l.Digest.Validate() != nil || chain.Validate() != nil {
			return nil, fmt.Errorf("layer %d has no valid size or digest", i)
		}
		out = append(out, inventory.PullLayer{Descriptor: inventory.Descriptor{Digest: l.Digest.String(), SizeBytes: l.Size}, ChainID: chain.String()})
	}
	return out, nil
}

// documents downloads the documents of one image, one after the other.
type documents struct {
	fetcher remotes.Fetcher
	count   int
	// last is kept because the configuration may be read twice.
	last []byte
}

// ReaderAt implements [content.Provider].
func (d *documents) ReaderAt(ctx context.Context, desc ocispec.Descriptor) (content.ReaderAt, error) {
	if d.count++; d.count > maxDocuments || desc.Size > maxDocumentBytes || desc.Digest.Validate() != nil {
		return nil, errors.New("its documents are too many, too large or have no valid digest")
	}
	have := func() bool { return desc.Digest.Algorithm().FromBytes(d.last) == desc.Digest }
	if !have() {
		desc.URLs = nil // they lead to other hosts
		body, err := d.fetcher.Fetch(ctx, desc)
		if err != nil {
			return nil, err
		}
		d.last, err = io.ReadAll(io.LimitReader(body, desc.Size))
		if err = errors.Join(err, body.Close()); err != nil {
			return nil, err
		}
		if !have() {
			return nil, fmt.Errorf("%s has another digest", desc.Digest)
		}
	}
	return document{bytes.NewReader(d.last)}, nil
}

type document struct{ *bytes.Reader }

func (document) Close() error { return nil }
