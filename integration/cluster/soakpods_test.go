package cluster_test

import (
	"archive/tar"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/image"
)

const (
	podsPerPull    = 10
	soakImageBytes = 512 << 10
	// soakJobs keeps two cores busy: a job mostly waits for the kubelet's next look at it.
	soakJobs = 10

	// checkImage and copyImage are what each pod does.
	checkImage = `[ "$(cat /layer-*/bytes | md5sum)" = "$SUM  -" ] || exit 41; `
	copyImage  = `[ ! -e /copy ] || exit 42; cp /layer-*/bytes /copy || exit 43; cmp /layer-*/bytes /copy || exit 44; `
	// Exit codes of these: the write has failed, or some data is wrong.
	wrongImage, usedLayer, failedWrite, wrongCopy = 41, 42, 43, 44
	// jobDone is the termination message of a job that has done all its work.
	jobDone = "all done"
)

// A soakImage is busybox and a layer of its own, whose file has this MD5 sum.
type soakImage struct{ ref, sum string }

func pushSoakImages(t *testing.T, registry *image.Registry, count int) (images []soakImage) {
	t.Helper()
	base, err := image.Busybox(t.Context(), image.Config{})
	must(t, err)
	for i := range count {
		ref := fmt.Sprint("images.test/soak:", i)
		payload, err := image.Payload(ref, []image.Layer{{Name: ref, Bytes: soakImageBytes, Files: 5}})
		must(t, err)
		layers, err := payload.Layers()
		must(t, err)
		content, err := layers[0].Uncompressed()
		must(t, err)
		sum, files := md5.New(), tar.NewReader(content)
		for _, err := files.Next(); !errors.Is(err, io.EOF); _, err = files.Next() {
			must(t, err)
			_, err := io.Copy(sum, files)
			must(t, err)
		}
		must(t, content.Close())
		made, err := mutate.AppendLayers(base, layers...)
		must(t, err)
		_, err = registry.Push(t.Context(), ref, made)
		must(t, err)
		images = append(images, soakImage{ref, fmt.Sprintf("%x", sum.Sum(nil))})
	}
	must(t, registry.Slow(images[0].ref, time.Second/2)) // so that faults meet pulls
	return images
}

// runPod creates a pod, and waits until it has reached a state.
func (s *soak) runPod(name, class string, from soakImage, script string, reached func(pod) bool) (seen pod, _ error) {
	made, err := s.cluster.Client.CoreV1().Pods(s.Name).Create(s.t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: name + "-"}, Spec: corev1.PodSpec{
		NodeName: s.Name, HostNetwork: true, DNSPolicy: corev1.DNSDefault, AutomountServiceAccountToken: new(false),
		RestartPolicy: corev1.RestartPolicyNever, PriorityClassName: class, TerminationGracePeriodSeconds: new(int64(1)),
		Containers: []corev1.Container{{
			Name: "main", Image: from.ref, Command: []string{"sh", "-c", checkImage + copyImage + script},
			Env: []corev1.EnvVar{{Name: "SUM", Value: from.sum}},
		}},
	}}, metav1.CreateOptions{})
	if err != nil {
		return seen, fmt.Errorf("create pod %s: %w", name, err)
	}
	seen = pod{Pod: made}
	if err := s.await("pod "+made.Name+" has run", time.Second/5, func() bool { seen = s.history.latest(seen); return reached(seen) }); err != nil {
		return seen, errors.Join(fmt.Errorf("%w: %v", err, &seen.Status), s.deletePod(seen))
	}
	return seen, nil
}

func (s *soak) deletePod(p pod) error {
	return s.cluster.Client.CoreV1().Pods(s.Name).Delete(s.t.Context(), p.Name, metav1.DeleteOptions{})
}

// startJob starts the i-th short pod as soon as fewer than soakJobs run. Most have the newest
// image. Some have an older one, which cleave may be deleting.
func (s *soak) startJob(i int) {
	from := i / podsPerPull
	if i%podsPerPull > 0 && s.random.IntN(30) == 0 {
		from = max(0, from-s.random.IntN(40))
	}
	s.mu.Lock()
	stuck := s.ends["stuck"]
	s.mu.Unlock()
	if stuck >= soakJobs {
		s.t.Fatalf("%d pods have not run: the node does not work any more", stuck)
	}
	s.jobs.Go(func() error {
		end := s.runJob(fmt.Sprint("job-", i), s.images[from])
		s.mu.Lock()
		defer s.mu.Unlock()
		s.ends[end]++
		return nil
	})
}

// runJob says how the job has ended.
func (s *soak) runJob(name string, from soakImage) string {
	before := len(s.faultsSince(0))
	p, err := s.runPod(name, "", from, "echo working; echo "+jobDone+" >/dev/termination-log || exit 43", func(p pod) bool {
		return p.gone || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
	})
	if !s.ok(err) {
		return "stuck"
	}
	met := s.faultsSince(before)
	s.ok(s.deletePod(p))
	if p.Status.Phase == corev1.PodSucceeded {
		return "succeeded"
	}
	for _, f := range met {
		if excuse := f.excuse(p.Status); excuse != "" {
			return excuse + " (" + f.name + ")"
		}
	}
	s.ok(fmt.Errorf("pod %s has failed, having met the faults %v: %v", p.Name, met, &p.Status))
	return "failed"
}

// drain waits for the jobs that have been started.
func (s *soak) drain() { s.ok(s.jobs.Wait()) }

func (s *soak) ended() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []string
	for end, count := range s.ends {
		all = append(all, fmt.Sprint(end, " ", count))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// startWitness starts a pod that stays. The kubelet evicts none of the class critical, but also
// admits them unseen after its restart, so both kinds are needed.
func (s *soak) startWitness(class string) pod {
	p, err := s.runPod("witness", class, s.images[0], "exec sleep 86400", pod.runs)
	must(s.t, err)
	s.sh(inWitness(p, "until cmp -s /layer-*/bytes /copy; do sleep 1; done"))
	return p
}

func inWitness(p pod, script string) string {
	return "crictl exec --sync " + path.Base(p.Status.ContainerStatuses[0].ContainerID) + " sh -c '" + script + "'"
}

// replaceEvicted replaces the witnesses that the kubelet may evict for a full disk, if it has.
func (s *soak) replaceEvicted() {
	for i, w := range s.witnesses {
		if w.Spec.PriorityClassName != critical && s.history.latest(w).harm() == "evicted" {
			s.ok(s.deletePod(w))
			s.witnesses[i] = s.startWitness("")
		}
	}
}

// checkSurvivors checks that cleave's processes have not ended by themselves, and that each witness
// still runs in its first container, has its data and can write. A loss is reported once.
func (s *soak) checkSurvivors(when string) {
	for unit, want := range s.pids {
		if s.pids[unit] = s.mainPID(unit); s.pids[unit] != want {
			s.ok(fmt.Errorf("%s, %s has process %s, want %s", when, unit, s.pids[unit], want))
		}
	}
	for i, w := range s.witnesses {
		said := s.sh(inWitness(w, checkImage+"cmp /layer-*/bytes /copy && head -c 8192 /copy >>/more && echo intact") + " 2>&1 || true")
		if now := s.history.latest(w); said != "intact" || !now.runs() || now.harm() != "" {
			s.ok(fmt.Errorf("%s, pod %s is lost: it says %q, and has %v", when, w.Name, said, &now.Status))
			s.ok(s.deletePod(w))
			s.witnesses[i] = s.startWitness(w.Spec.PriorityClassName)
		}
	}
}
