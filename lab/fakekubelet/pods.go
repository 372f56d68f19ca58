package fakekubelet

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/lab/pod"
)

// RestartsAfter is the annotation, followed by a slash and a container's name, with the time after
// which an ended container is restarted. Without the annotation it is not restarted: a kubelet
// would wait for 10 s, then longer and longer.
const RestartsAfter = "restarts-after.lab.cleave-cri.github.io"

const (
	// lookEvery is how often a pod's containers are checked.
	lookEvery = 500 * time.Millisecond
	// again is the rest after a failed call: a killed runtime comes back.
	again = 500 * time.Millisecond
)

// podManager runs the pods of an API server.
type podManager struct {
	o      Options
	client *pod.Client
	api    *apiServer
	group  *errgroup.Group
}

// podWorker runs one pod.
type podWorker struct {
	*podManager
	key  string
	spec *corev1.Pod
	pod  *pod.Pod
	// restarts counts the restarts of each container, current has the id of its newest instance,
	// endedAt when that was seen to have ended.
	restarts map[string]int
	current  map[string]string
	endedAt  map[string]time.Time
	said     string
}

// pod runs a pod until it is deleted and has ended, or ctx ends.
func (m *podManager) pod(ctx context.Context, key string) {
	spec := m.api.pod(key)
	if spec == nil {
		return
	}
	w := &podWorker{podManager: m, key: key, spec: spec, restarts: map[string]int{}, current: map[string]string{}, endedAt: map[string]time.Time{}}
	for ctx.Err() == nil {
		now := m.api.pod(key)
		if now == nil || now.UID != spec.UID {
			return
		}
		wait := lookEvery
		if now.DeletionTimestamp != nil {
			if err := w.terminate(ctx, *now.DeletionGracePeriodSeconds); err == nil {
				m.api.remove(key, spec.UID)
				return
			} else {
				w.logOnce(err)
				wait = again
			}
		} else if err := w.sync(ctx); err != nil {
			w.logOnce(err)
			wait = again
		}
		w.wait(ctx, wait)
	}
}

// wait waits for a while, or until the pod is to end.
func (w *podWorker) wait(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	before := w.terminating()
	for {
		news := w.api.changed()
		if w.terminating() != before {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			return
		case <-news:
		}
	}
}

func (w *podWorker) terminating() bool {
	p := w.api.pod(w.key)
	return p == nil || p.DeletionTimestamp != nil
}

// logOnce logs an error once.
func (w *podWorker) logOnce(err error) {
	if text := err.Error(); text != w.said {
		w.said = text
		fmt.Fprintf(os.Stderr, "%s pod %s: %s; trying again\n", time.Now().UTC().Format(time.RFC3339), w.key, text)
	}
}

func (w *podWorker) uid() string { return string(w.spec.UID) }

// volumes is the folder of the pod's emptyDirs, logs that of its logs; both have the kubelet's
// names.
func (w *podWorker) volumes() string {
	return filepath.Join(w.o.RootDir, "pods", w.uid(), "volumes", "kubernetes.io~empty-dir")
}

func (w *podWorker) logs() string {
	return filepath.Join(w.o.PodLogsDir, fmt.Sprintf("%s_%s_%s", w.spec.Namespace, w.spec.Name, w.uid()))
}

func (w *podWorker) labels(container string) map[string]string {
	out := map[string]string{"io.kubernetes.pod.name": w.spec.Name, "io.kubernetes.pod.namespace": w.spec.Namespace, "io.kubernetes.pod.uid": w.uid()}
	if container != "" {
		out["io.kubernetes.container.name"] = container
	}
	return out
}

// sync does the next step for a pod that is to run.
func (w *podWorker) sync(ctx context.Context) error {
	if w.pod == nil {
		if err := w.createSandbox(ctx); err != nil {
			return err
		}
	}
	states, err := w.states(ctx)
	if err != nil {
		return err
	}
	now := time.Now()
	for i := range w.spec.Spec.Containers {
		c := &w.spec.Spec.Containers[i]
		id, started := w.current[c.Name]
		if started && states[id] == runtimeapi.ContainerState_CONTAINER_RUNNING {
			continue
		}
		if started {
			if w.endedAt[c.Name].IsZero() {
				w.endedAt[c.Name] = now
			}
			after, err := time.ParseDuration(w.spec.Annotations[RestartsAfter+"/"+c.Name])
			if err != nil || now.Sub(w.endedAt[c.Name]) < after {
				continue
			}
			w.restarts[c.Name]++
		}
		if err := w.start(ctx, c); err != nil {
			if started {
				w.restarts[c.Name]--
			}
			return err
		}
	}
	w.updateStatus(states)
	return nil
}

// createSandbox creates the pod's folders and its sandbox.
func (w *podWorker) createSandbox(ctx context.Context) error {
	dirs := []string{w.logs()}
	for _, v := range w.spec.Spec.Volumes {
		if v.EmptyDir != nil {
			dirs = append(dirs, filepath.Join(w.volumes(), v.Name))
		}
	}
	for _, c := range w.spec.Spec.Containers {
		dirs = append(dirs, filepath.Join(w.logs(), c.Name))
	}
	for _, dir := range dirs {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("create its folders: %w", err)
		}
	}
	p, err := w.client.Run(ctx, pod.Spec{
		Name: w.spec.Name, Namespace: w.spec.Namespace, UID: w.uid(), CgroupParent: w.o.CgroupParent, LogDir: w.logs(), Labels: w.labels(""),
	})
	if err != nil {
		return err
	}
	w.pod = p
	return nil
}

// states are the states of the pod's containers, by id.
func (w *podWorker) states(ctx context.Context) (map[string]runtimeapi.ContainerState, error) {
	answer, err := w.client.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{PodSandboxId: w.pod.ID}})
	if err != nil {
		return nil, fmt.Errorf("list its containers: %w", err)
	}
	out := map[string]runtimeapi.ContainerState{}
	for _, c := range answer.GetContainers() {
		out[c.GetId()] = c.GetState()
	}
	return out, nil
}

// start pulls the image if it is missing, and creates and starts a container.
func (w *podWorker) start(ctx context.Context, c *corev1.Container) error {
	answer, err := w.client.Images.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: c.Image}})
	if err != nil {
		return fmt.Errorf("look for image %s: %w", c.Image, err)
	}
	if answer.GetImage() == nil {
		if _, err := w.client.Pull(ctx, c.Image); err != nil {
			return err
		}
	}
	env := map[string]string{}
	for _, v := range c.Env {
		env[v.Name] = v.Value
	}
	attempt := w.restarts[c.Name]
	id, err := w.pod.Start(ctx, pod.ContainerSpec{
		Name: c.Name, Image: c.Image, Command: c.Command, Args: c.Args, Env: env, Labels: w.labels(c.Name), Mounts: w.mounts(c),
		Annotations: map[string]string{"io.kubernetes.container.restartCount": strconv.Itoa(attempt)},
		Edit: func(config *runtimeapi.ContainerConfig) {
			config.LogPath = filepath.Join(c.Name, strconv.Itoa(attempt)+".log")
		},
	})
	if err != nil {
		return err
	}
	w.current[c.Name] = id
	delete(w.endedAt, c.Name)
	return nil
}

func (w *podWorker) mounts(c *corev1.Container) []*runtimeapi.Mount {
	var out []*runtimeapi.Mount
	for _, m := range c.VolumeMounts {
		for _, v := range w.spec.Spec.Volumes {
			switch {
			case v.Name != m.Name:
			case v.EmptyDir != nil:
				out = append(out, &runtimeapi.Mount{ContainerPath: m.MountPath, HostPath: filepath.Join(w.volumes(), v.Name), Readonly: m.ReadOnly})
			case v.HostPath != nil:
				out = append(out, &runtimeapi.Mount{ContainerPath: m.MountPath, HostPath: v.HostPath.Path, Readonly: m.ReadOnly})
			}
		}
	}
	return out
}

// updateStatus writes the pod's status, if it has changed.
func (w *podWorker) updateStatus(states map[string]runtimeapi.ContainerState) {
	var list []corev1.ContainerStatus
	running, ended := 0, 0
	for _, c := range w.spec.Spec.Containers {
		s := corev1.ContainerStatus{Name: c.Name, Image: c.Image, ContainerID: "containerd://" + w.current[c.Name], RestartCount: int32(w.restarts[c.Name])}
		switch {
		case states[w.current[c.Name]] == runtimeapi.ContainerState_CONTAINER_RUNNING, w.endedAt[c.Name].IsZero():
			running++
			s.Ready, s.State.Running = true, &corev1.ContainerStateRunning{}
		default:
			ended++
			s.State.Terminated = &corev1.ContainerStateTerminated{FinishedAt: metav1.NewTime(w.endedAt[c.Name].Truncate(time.Second))}
		}
		list = append(list, s)
	}
	phase := corev1.PodRunning
	if running == 0 && ended > 0 && !w.willRestart() {
		phase = corev1.PodSucceeded
	}
	now := w.api.pod(w.key)
	if now == nil || now.Status.Phase == phase && sameStatuses(now.Status.ContainerStatuses, list) {
		return
	}
	w.api.update(w.key, w.spec.UID, func(p *corev1.Pod) {
		p.Status.Phase, p.Status.ContainerStatuses = phase, list
		if p.Status.StartTime == nil {
			began := metav1.Now()
			p.Status.StartTime = &began
		}
	})
}

// willRestart says whether any container will be restarted.
func (w *podWorker) willRestart() bool {
	for _, c := range w.spec.Spec.Containers {
		if w.spec.Annotations[RestartsAfter+"/"+c.Name] != "" {
			return true
		}
	}
	return false
}

func sameStatuses(a, b []corev1.ContainerStatus) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if a[i].ContainerID != b[i].ContainerID || a[i].Ready != b[i].Ready || a[i].RestartCount != b[i].RestartCount {
			return false
		}
	}
	return true
}

// terminate ends the pod and removes what it had, in the kubelet's order: containers, sandbox,
// volumes, logs.
func (w *podWorker) terminate(ctx context.Context, graceSeconds int64) error {
	if w.pod != nil {
		for _, id := range w.current {
			// For CRI, stopping a container that no longer exists is not an error.
			if _, err := w.client.Runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: id, Timeout: graceSeconds}); err != nil {
				return fmt.Errorf("stop a container: %w", err)
			}
		}
		if err := w.pod.Remove(ctx); err != nil {
			return err
		}
	}
	for _, dir := range []string{filepath.Join(w.o.RootDir, "pods", w.uid()), w.logs()} {
		if err := removeBelow(dir); err != nil {
			return fmt.Errorf("remove the pod's files: %w", err)
		}
	}
	return nil
}

// removeBelow removes a folder of the fake kubelet, without leaving its parent.
func removeBelow(dir string) error {
	parent, err := os.OpenRoot(filepath.Dir(dir))
	if os.IsNotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	err = parent.RemoveAll(filepath.Base(dir))
	if closed := parent.Close(); err == nil {
		err = closed
	}
	return err
}
