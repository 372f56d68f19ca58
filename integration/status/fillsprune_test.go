package status

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/leftovers"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/fakekubelet"
	"github.com/cleave-cri/cleave/lab/pod"
)

// litterAndPrune adds leftovers to a node with a full disk, checks the balance of each disk, and prunes the node. It returns by
// how many percent one is off at most.
func (f *filling) litterAndPrune(full area, seed uint64) float64 {
	t, left := f.t, leftovers.New(f.t, f.Node.Node, seed)
	image, crashes := left.Pull(), int32(1+seed%2)
	uid := f.crashing(image, crashes)
	imported := left.Import(image)
	needed := left.Images()
	for range 2 + seed%3 {
		left.Pull()
	}
	left.LogsOfDeletedPod(f.paths[podLogs])
	left.ReleasedVolume(f.paths[volumeData])
	tops := slices.Concat(f.tops[f.on[full]:], f.tops[:f.on[full]])
	for _, top := range tops {
		left.MisleadDu(top)
	}
	verified := filepath.Join(f.marks, "verified")
	left.Await("the crashing pod runs", func() error {
		if p, err := f.api.Pod(t.Context(), "shop", "crashing"); err != nil || len(p.Status.ContainerStatuses) == 0 || p.Status.ContainerStatuses[0].RestartCount < crashes {
			return errors.Join(err, errors.New("it has restarts to go"))
		}
		return os.Remove(verified)
	})
	left.RotatedLogs(filepath.Join(f.paths[podLogs], "shop_crashing_"+uid, "app", fmt.Sprint(crashes, ".log")))
	left.BreakPull()
	left.Keep(f.volumes()...)
	running := left.Containers(runtimeapi.ContainerState_CONTAINER_RUNNING)

	off := left.CheckBalance(f.alone(t, "status", "-o", "json"), tops...)
	out, err := testnode.Output(t.Context(), f.Cleave, "prune", "--yes")
	defer func() {
		if t.Failed() {
			t.Logf("cleave prune:\n%s", out)
		}
	}()
	testnode.Must(t, err)
	left.CheckPruned(needed...)
	left.CheckIntact()
	if now := left.Containers(runtimeapi.ContainerState_CONTAINER_RUNNING); len(now) != len(f.pods)+1 {
		t.Errorf("these containers run: %v\nwant %v", now, running)
	}

	left.Await("cleave has reconnected to containerd", func() error {
		_, err := f.Client.Runtime.Version(t.Context(), &runtimeapi.VersionRequest{})
		return err
	})
	for _, c := range running {
		f.restart(c)
	}
	left.Await("the kubelet has restarted its pod", func() error { return os.Remove(verified) })
	p, err := f.Client.Run(t.Context(), f.PodSpec("air-gapped"))
	testnode.Must(t, err)
	f.succeeds(p, imported, leftovers.Verify, nil)
	return off
}

// crashing has the kubelet run a pod whose first instances fail, and returns its UID. Each later one verifies its image,
// and makes a mark.
func (f *filling) crashing(image string, crashes int32) string {
	script := fmt.Sprintf("set -e; date | tee -a /data/runs; [ $(wc -l </data/runs) -gt %d ]; %s; touch /marks/verified%s", crashes, leftovers.Verify, stay)
	p := &corev1.Pod{Spec: corev1.PodSpec{
		Volumes: []corev1.Volume{
			{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
			{Name: "marks", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: f.marks}}},
		},
		Containers: []corev1.Container{{
			Name: "app", Image: image, Command: []string{"/bin/sh", "-c", script},
			VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}, {Name: "marks", MountPath: "/marks"}},
		}},
	}}
	p.Namespace, p.Name, p.Annotations = "shop", "crashing", map[string]string{fakekubelet.RestartsAfter + "/app": "0s"}
	p, err := f.api.Create(f.t.Context(), p)
	testnode.Must(f.t, err)
	return string(p.UID)
}

// volumes are the folders and files of all volumes, except for the file that the log shipper keeps writing.
func (f *filling) volumes() (paths []string) {
	for _, pattern := range []string{
		f.paths[kubeletRoot] + "/pods", f.paths[volumeData], f.paths[hostData] + "/cache", f.logs() + "/*",
		f.paths[containerdRoot] + "/io.containerd.grpc.v1.cri/containers/*/volumes",
	} {
		found, err := filepath.Glob(pattern)
		testnode.Must(f.t, err)
		paths = append(paths, found...)
	}
	return slices.DeleteFunc(paths, func(path string) bool { return filepath.Base(path) == "position.db" })
}

// restart kills a container. Unless that is left to the kubelet, it runs the next instance, for which nothing is pulled.
func (f *filling) restart(c *runtimeapi.Container) {
	was, err := f.Client.Runtime.ContainerStatus(f.t.Context(), &runtimeapi.ContainerStatusRequest{ContainerId: c.GetId()})
	testnode.Must(f.t, err)
	_, err = f.Client.Runtime.StopContainer(f.t.Context(), &runtimeapi.StopContainerRequest{ContainerId: c.GetId()})
	testnode.Must(f.t, err)
	if i := slices.IndexFunc(f.pods, func(p *pod.Pod) bool { return p.ID == c.GetPodSandboxId() }); i >= 0 {
		f.succeeds(f.pods[i], c.GetImage().GetImage(), "touch /scratch/restarted", was.GetStatus().GetMounts())
	}
}

func (f *filling) succeeds(p *pod.Pod, image, script string, mounts []*runtimeapi.Mount) {
	id, err := p.Start(f.t.Context(), pod.ContainerSpec{Name: "app", Image: image, Command: []string{"/bin/sh", "-c", script}, Mounts: mounts})
	testnode.Must(f.t, err)
	if code, err := f.Client.Wait(f.t.Context(), id); err != nil || code != 0 {
		f.t.Errorf("pod %s with %s has ended with %d: %v", p.Config.GetMetadata().GetName(), image, code, err)
	}
}
