package inside

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// TestLargeTree has cleave count 200 000 files in each of its forms. Their caches would take more memory than the pods have
// left, yet none is evicted until du counts them in a pod.
func TestLargeTree(t *testing.T) {
	n := unified(t, "CLEAVE_INSIDE_LARGE_TREE")
	withClaim := func(name, script string) *corev1.Pod {
		p := workload(name, script)
		p.Spec.Volumes[0].HostPath.Path = "/claims/pvc-11111111-2222-3333-4444-555555555555_default_files"
		return p
	}
	n.start(t, withClaim("files", "exec sleep 86400"), debugPod())
	countedBy := func(t *testing.T, status func() (view.Status, error)) {
		for began := time.Now(); ; <-time.After(15 * time.Second) { // each question is dear here
			s, err := status()
			if slices.ContainsFunc(s.Holders, func(h node.Holder) bool { return h.Name == "files" && h.Inodes > 200_000 }) {
				t.Logf("it has counted them after %s", time.Since(began).Round(time.Second))
				return
			}
			if time.Since(began) > 10*time.Minute {
				t.Fatalf("it has not counted them: %v\n%s", err, strings.Join(s.Verdict(time.Now()), "\n"))
			}
		}
	}
	counted := func(t *testing.T, cleave ...string) {
		countedBy(t, func() (view.Status, error) { return statusBy(t.Context(), cleave) })
	}
	const pods = "/sys/fs/cgroup/kubepods.slice"
	mib := func(t *testing.T, file string) int {
		bytes, err := strconv.Atoi(strings.TrimSpace(run(t, "sh", "-c", "cat "+file)))
		if err != nil {
			t.Fatal(err)
		}
		return bytes >> 20
	}
	// form runs one with cold caches. Its result is the pattern for its cgroup.
	form := func(name string, look func(t *testing.T) (cgroup string)) {
		t.Run(name, func(t *testing.T) {
			run(t, "sh", "-c", "sync; echo 2 >/proc/sys/vm/drop_caches")
			most := mib(t, look(t)+"/memory.peak")
			t.Logf("it was charged at most %d MiB; the pods have %d of %d MiB", most, mib(t, pods+"/memory.current"), mib(t, pods+"/memory.max"))
			if most > 192 {
				t.Error("want at most 192 MiB")
			}
			<-time.After(12 * time.Second) // the kubelet's next pass
			n.stillRuns(t, "files")
			n.stillRuns(t, "debug")
		})
	}
	ofContainer := func(t *testing.T, pod, container string) string {
		return pods + "/*/*/*" + in(t, pod, container)[2] + ".scope"
	}
	form("the short-lived pod", func(t *testing.T) string {
		n.start(t, shortLivedPod())
		const at, query = "http://localhost:" + shortLivedPort, "?token=test&format=json&" + gateway.SearchParameter + "=1"
		t.Cleanup(func() {
			if err := request(context.WithoutCancel(t.Context()), http.MethodGet, at+gateway.EndPath+query, nil, nil); err != nil {
				t.Error(err)
			}
		})
		countedBy(t, func() (s view.Status, _ error) {
			err := request(t.Context(), http.MethodGet, at+gateway.StatusPath+query, nil, &s)
			return s, err
		})
		return ofContainer(t, "short-lived", "main")
	})
	deletePod(t, "short-lived") // from now on the pods are charged for what it has left cached
	form("the command on the host", func(t *testing.T) string {
		run(t, "systemd-run", "--unit=session", "sleep", "86400")
		const session = "/sys/fs/cgroup/system.slice/session.service"
		counted(t, "sh", "-ec", "echo 0 >"+session+`/cgroup.procs; exec cleave "$@"`, "sh")
		return session
	})
	form("the command in a pod without a limit", func(t *testing.T) string {
		counted(t, in(t, "debug", "main", "chroot", "/host", "/usr/local/bin/cleave")...)
		return ofContainer(t, "debug", "main")
	})
	form("the service", func(t *testing.T) string {
		startService(t, "version: 1\n")
		t.Cleanup(func() { run(t, "sh", "-c", "systemctl stop cleave.socket cleave; rm /etc/cleave/config.yaml") })
		counted(t, "cleave")
		return "/sys/fs/cgroup/system.slice/cleave.service"
	})
	form("the chart's pod", func(t *testing.T) string {
		n.start(t, chartPod(t))
		counted(t, in(t, "cleave", "cleave", "/cleave")...)
		return ofContainer(t, "cleave", "cleave")
	})
	run(t, "sh", "-c", "sync; echo 2 >/proc/sys/vm/drop_caches")
	n.start(t, withClaim("du", "du -s /data; exec sleep 86400"))
	n.await(t, "du", "is evicted", func(p *corev1.Pod) bool { return p.Status.Reason == "Evicted" })
}

const shortLivedPort = "19999"

// shortLivedPod has the program and the memory of the plugin's pod. The guest has no controller for the plugin's Job.
func shortLivedPod() *corev1.Pod {
	p := debugPod()
	c := &p.Spec.Containers[0]
	p.Name, c.Command = "short-lived", shell("while echo "+gateway.HeartbeatPrefix+"test; do sleep 20; done | /host/usr/local/bin/cleave "+gateway.DebugCommand+" --port="+shortLivedPort)
	c.Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: *resource.NewQuantity(gateway.DebugMemory, resource.BinarySI)}
	return p
}
