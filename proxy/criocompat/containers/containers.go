// Package containers answers cAdvisor's requests for containers (KSS-9) from the
// runtime's CRI: it maps aliases to containers, and asks the runtime for the rest
// on request, which is once or twice in a container's life. The container's root
// comes from [Roots]. Only cleave itself may import it.
package containers

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/proxy/criocompat"
)

// Runtime is the part of the CRI that is needed.
type Runtime interface {
	ListContainers(ctx context.Context, in *runtimeapi.ListContainersRequest, opts ...grpc.CallOption) (*runtimeapi.ListContainersResponse, error)
	ContainerStatus(ctx context.Context, in *runtimeapi.ContainerStatusRequest, opts ...grpc.CallOption) (*runtimeapi.ContainerStatusResponse, error)
	PodSandboxStatus(ctx context.Context, in *runtimeapi.PodSandboxStatusRequest, opts ...grpc.CallOption) (*runtimeapi.PodSandboxStatusResponse, error)
}

// Roots returns the places of containers' writable layers.
type Roots interface {
	// Root returns the folder in which "diff", a real folder, is a container's
	// writable layer. It returns when ctx is done.
	Root(ctx context.Context, containerID string) (string, error)
}

const (
	// expected is how long an announced container may take to appear in the
	// runtime's list; then it is forgotten.
	expected = 2 * time.Minute
	// refreshPause is the shortest time between two lists that are requested
	// because of unknown aliases.
	refreshPause = 200 * time.Millisecond
)

// Containers is a [criocompat.Registry]. Create it with [New].
type Containers struct {
	runtime Runtime
	roots   Roots

	// refreshing is held while the list is requested.
	refreshing chan struct{}

	mu sync.Mutex
	// known are the containers by alias; announced is when those that the runtime
	// has not listed yet were announced, by ID. Both guarded by mu.
	known     map[string]string
	announced map[string]time.Time
	listed    time.Time // guarded by mu
}

var _ criocompat.Registry = (*Containers)(nil)

// New returns a registry that knows no container yet.
func New(runtime Runtime, roots Roots) *Containers {
	return &Containers{
		runtime: runtime, roots: roots, refreshing: make(chan struct{}, 1),
		known: map[string]string{}, announced: map[string]time.Time{},
	}
}

// Created announces a container that the runtime is about to create. It does not
// block: it is for the NRI plugin, which has to answer at once.
//
// Containers that were announced long ago are forgotten: cAdvisor asks for a new
// container at once, and for one that it asks for later the runtime's list is
// requested.
func (c *Containers) Created(containerID string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, at := range c.announced {
		if time.Since(at) > expected {
			delete(c.announced, id)
			delete(c.known, criocompat.Alias(id))
		}
	}
	c.known[criocompat.Alias(containerID)] = containerID
	c.announced[containerID] = time.Now()
}

// Refresh lists the runtime's containers and forgets all others, except those
// announced recently. The caller runs it periodically, so that the registry does
// not grow.
func (c *Containers) Refresh(ctx context.Context) error {
	select {
	case c.refreshing <- struct{}{}:
		defer func() { <-c.refreshing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return c.refresh(ctx)
}

func (c *Containers) refresh(ctx context.Context) error {
	answer, err := c.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return fmt.Errorf("list the containers: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.listed = time.Now()
	c.known = make(map[string]string, len(answer.GetContainers()))
	for _, container := range answer.GetContainers() {
		c.known[criocompat.Alias(container.GetId())] = container.GetId()
		delete(c.announced, container.GetId())
	}
	for id, at := range c.announced {
		if time.Since(at) > expected {
			delete(c.announced, id)
			continue
		}
		c.known[criocompat.Alias(id)] = id
	}
	return nil
}

// Container implements [criocompat.Registry].
func (c *Containers) Container(ctx context.Context, alias string) (criocompat.Container, error) {
	id, err := c.find(ctx, alias)
	if err != nil {
		return criocompat.Container{}, err
	}
	answer, err := c.runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id, Verbose: true})
	switch {
	case status.Code(err) == codes.NotFound:
		return criocompat.Container{}, fmt.Errorf("%w (the runtime does not know %s, or not yet)", criocompat.ErrUnknown, id)
	case err != nil:
		return criocompat.Container{}, fmt.Errorf("ask the runtime about container %s: %w", id, err)
	}
	root, err := c.roots.Root(ctx, id)
	if err != nil {
		return criocompat.Container{}, fmt.Errorf("find the root of container %s: %w", id, err)
	}
	s := answer.GetStatus()
	verbose := verboseOf(answer.GetInfo())
	out := criocompat.Container{
		Name: id, PID: verbose.PID, Image: imageOf(s.GetImage()), CreatedTime: s.GetCreatedAt(),
		Labels: s.GetLabels(), Annotations: s.GetAnnotations(), LogPath: s.GetLogPath(), Root: root,
	}
	if s.GetState() != runtimeapi.ContainerState_CONTAINER_RUNNING {
		out.PID = 0 // the process does not exist yet, or has ended
	}
	out.IPs = c.addresses(ctx, verbose.SandboxID)
	if len(out.IPs) > 0 {
		out.IP = out.IPs[0]
	}
	return out, nil
}

// find returns the container ID of an alias. It asks the runtime if the alias is
// unknown, since the container may be older than this process.
func (c *Containers) find(ctx context.Context, alias string) (string, error) {
	look := func() (id string, known, recent bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		id, known = c.known[alias]
		return id, known, time.Since(c.listed) < refreshPause
	}
	if id, known, recent := look(); known {
		return id, nil
	} else if recent {
		return "", criocompat.ErrUnknown
	}
	select {
	case c.refreshing <- struct{}{}:
		defer func() { <-c.refreshing }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	// Another request may have refreshed the list while this one waited.
	id, known, recent := look()
	if !known && !recent {
		if err := c.refresh(ctx); err != nil {
			return "", err
		}
		id, known, _ = look()
	}
	if !known {
		return "", criocompat.ErrUnknown
	}
	return id, nil
}

// verbose is the part of the verbose container status that is needed.
type verbose struct {
	PID       int    `json:"pid"`
	SandboxID string `json:"sandboxID"`
}

// verboseOf decodes it as far as possible: without it only network figures are
// missing.
func verboseOf(info map[string]string) (v verbose) {
	if json.Unmarshal([]byte(info["info"]), &v) != nil {
		return verbose{}
	}
	return v
}

// imageOf prefers the name in the pod's spec.
func imageOf(image *runtimeapi.ImageSpec) string {
	if name := image.GetUserSpecifiedImage(); name != "" {
		return name
	}
	return image.GetImage()
}

// addresses are a sandbox's addresses, nil if they are not available: they are only
// informative.
func (c *Containers) addresses(ctx context.Context, sandbox string) []string {
	if sandbox == "" {
		return nil
	}
	answer, err := c.runtime.PodSandboxStatus(ctx, &runtimeapi.PodSandboxStatusRequest{PodSandboxId: sandbox})
	if err != nil {
		return nil
	}
	network := answer.GetStatus().GetNetwork()
	if network.GetIp() == "" {
		return nil
	}
	all := []string{network.GetIp()}
	for _, more := range network.GetAdditionalIps() {
		all = append(all, more.GetIp())
	}
	return all
}
