package nriplugin

import (
	"cmp"
	"context"
	"net"
	"sync"
	"time"

	"github.com/containerd/nri/pkg/api"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/lib/nri"
	"github.com/cleave-cri/cleave/proxy/criocompat"
)

// session is one connection to containerd's NRI.
type session struct {
	plugin *Plugin

	mu sync.Mutex
	// pending are the containers without a name and pods are all pods of a
	// synchronization, which may come in parts.
	pending []Container                // guarded by mu
	pods    map[string]*api.PodSandbox // guarded by mu
	driver  criocompat.Driver          // guarded by mu; the driver of the existing containers
	at      time.Time                  // guarded by mu; when it was registered
	name    string                     // guarded by mu; the runtime's name
	version string                     // guarded by mu; the runtime's version
}

// run registers the plugin over a connection and returns when the connection has
// ended, at the latest when ctx is done.
func (s *session) run(ctx context.Context, conn net.Conn) (lasted time.Duration, err error) {
	err = nri.Plugin{
		Name: pluginName, Index: pluginIndex, Log: s.plugin.log,
		Configured: s.configure, Synchronized: s.synchronize, Create: s.createContainer,
	}.Serve(ctx, conn)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.at.IsZero() {
		lasted = time.Since(s.at)
	}
	return lasted, err
}

func (s *session) configure(req *api.ConfigureRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.name, s.version = req.GetRuntimeName(), req.GetRuntimeVersion()
}

func (s *session) synchronize(req *api.SynchronizeRequest) {
	s.mu.Lock()
	for _, pod := range req.GetPods() {
		s.pods[pod.GetId()] = pod
	}
	for _, c := range req.GetContainers() {
		cgroup := c.GetLinux().GetCgroupsPath()
		if cgroup != "" {
			s.driver = criocompat.DriverOf(cgroup)
		}
		if c.GetState() == api.ContainerState_CONTAINER_STOPPED || criocompat.Named(cgroup, c.GetId()) {
			continue
		}
		s.pending = append(s.pending, containerOf(s.pods[c.GetPodSandboxId()], c))
	}
	if req.GetMore() {
		s.mu.Unlock()
		return
	}
	nameless, name, runtimeVersion, driver := s.pending, s.name, s.version, s.driver
	s.pending = nil
	clear(s.pods)
	first := s.at.IsZero()
	if first {
		s.at = time.Now()
	}
	s.mu.Unlock()
	if first {
		s.plugin.begin(nameless, name, runtimeVersion, driver)
	}
}

// begin records that the plugin is registered, and which containers were created
// without it.
func (p *Plugin) begin(nameless []Container, runtime, version string, driver criocompat.Driver) {
	p.mu.Lock()
	p.driver = cmp.Or(driver, p.driver)
	p.nameless = make(map[string]Container, len(nameless))
	for _, c := range nameless {
		p.nameless[c.ID] = c
	}
	p.mu.Unlock()
	p.set(func(st *state) {
		st.registered, st.reason, st.since = true, nil, time.Now()
		st.runtime, st.version = runtime, version
		st.registrations++
	})
	p.log.Info("the NRI plugin is registered", zap.String("runtime", runtime), zap.String("version", version))
	if len(nameless) > 0 {
		p.log.Warn("containers that were created without cleave are not measured by the kubelet until they are created anew",
			zap.Int("containers", len(nameless)))
	}
}

// createContainer names the cgroup of a new container. It never returns an error,
// because that would fail the container.
func (s *session) createContainer(req *api.CreateContainerRequest) (*api.CreateContainerResponse, error) {
	p, c := s.plugin, req.GetContainer()
	present := c.GetLinux().GetCgroupsPath()
	if criocompat.Named(present, c.GetId()) {
		// During a handover both processes' plugins are called.
		p.note(criocompat.DriverOf(present), c.GetId())
		return &api.CreateContainerResponse{}, nil
	}
	path, driver, err := criocompat.CgroupsPath(present, c.GetId())
	if err != nil {
		p.mu.Lock()
		p.refused++
		if len(p.nameless) < refusedKept {
			p.nameless[c.GetId()] = containerOf(req.GetPod(), c)
		}
		p.mu.Unlock()
		p.log.Warn("a container keeps the name of its cgroup, and so the kubelet does not measure it; does another NRI plugin choose it?",
			zap.String("container_id", c.GetId()), zap.Error(err))
		return &api.CreateContainerResponse{}, nil
	}
	p.note(driver, c.GetId())
	adjust := &api.ContainerAdjustment{}
	adjust.SetLinuxCgroupsPath(path)
	return &api.CreateContainerResponse{Adjust: adjust}, nil
}

// note records that a container has its name.
func (p *Plugin) note(driver criocompat.Driver, id string) {
	p.mu.Lock()
	p.named++
	p.driver = driver
	p.mu.Unlock()
	if p.cfg.Created != nil {
		p.cfg.Created(id)
	}
}

func containerOf(pod *api.PodSandbox, c *api.Container) Container {
	return Container{
		ID: c.GetId(), Name: c.GetName(), Pod: pod.GetName(), Namespace: pod.GetNamespace(),
		CgroupsPath: c.GetLinux().GetCgroupsPath(), heardOf: time.Now(),
	}
}
