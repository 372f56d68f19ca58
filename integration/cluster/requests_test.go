package cluster_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/chartpod"
	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/kubectl"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/wait"
)

// kubeletNotices is longer than a kubelet takes to measure an emptyDir (LSE-12) and to evict for it.
const kubeletNotices = 135 * time.Second

// TestRequests has kubelets with default settings evict real programs, runs the commands that `kubectl cleave requests` prints,
// and lets the same programs do the same work again. cleave only watches: it is the chart without the proxy and without reclaim.
func TestRequests(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-requests runs it")
	}
	f := newSizedFleet(t)
	f.sh("kubectl apply -f testdata/requests/bystanders.yaml")
	f.await("the kubelet has measured web", func() bool { return strings.Contains(f.sh("kubectl cleave pods -n site"), " 40.") })
	f.says("kubectl cleave requests -n site --add-limits", `only present usage`, `deployment/web +1 +40\.\dMi\+ +- +none -> \S+ +none \(\S+\) +patch, present usage`)

	f.sh("kubectl create namespace cleave; kubectl apply -f " + f.chart + "; kubectl rollout status -n cleave daemonset/cleave --timeout 3m")
	f.sh("kubectl apply -f testdata/requests/evicted.yaml")
	f.await("a download is evicted", func() bool { return f.evicted("models", "maps") })
	f.sh("kubectl set env -n site deployment/web CACHE=1M; kubectl rollout status -n site deployment/web --timeout 3m")
	f.await("the others are evicted", func() bool { return f.evicted("postgres") && f.evicted("search") && f.evicted("build") })
	// A kubelet reports DiskPressure some seconds after the eviction, and then for five minutes or until it restarts.
	f.await("the pressure is reported", func() bool { return f.history.tainted("a") })
	for _, n := range f.nodes {
		f.await(n.Name+" has room", func() bool {
			_, err := n.Shell(t.Context(), "test $(df --output=pcent / | tr -dc 0-9) -lt 80")
			return err == nil
		})
		if f.history.tainted(n.Name) {
			_, err := n.Shell(t.Context(), "systemctl restart kubelet")
			must(t, err)
		}
	}
	f.await("the pressure has ended", func() bool { return !f.history.tainted("a") && !f.history.tainted("b") })

	const onNode = "kubectl exec -n cleave -c cleave $(kubectl get pods -n cleave --field-selector spec.nodeName=b -o name) -- /cleave requests"
	f.await("cleave has seen the rollout of web end", func() bool { return regexp.MustCompile(`Deployment site/web +1 +- `).MatchString(f.sh(onNode)) })
	f.says(onNode, `Deployment site/web +1 +- +- +40\.\dMi`, `CronJob ci/build `, `StatefulSet shop/postgres `)
	f.sh("kubectl create rolebinding owner -n site --clusterrole view --user owner; kubectl create rolebinding owner -n cleave --role cleave-viewer --user owner")
	advice := f.says("kubectl cleave requests -A",
		`deployment/web +1 +40\.\dMi\+ .* patch, observed briefly\n`, `statefulset/postgres .* patch, evicted`,
		`deployment/journal .* no patch, still grows`, `the quota storage allows 10Mi`, `daemonset/cleave .* fits`, `pod/etcd-control-plane .* critical`)
	if own := f.says("kubectl cleave requests -n site --as owner", `may not list nodes`, `kubectl --as owner patch deployment web`); strings.Contains(own, "postgres") {
		t.Error("it shows another namespace")
	}
	f.apply(advice)
	f.apply(f.says("kubectl cleave requests -n site --add-limits --min-observed 30s", `"limits"`))

	apps := []string{"models", "maps", "postgres", "search", "build", "web"}
	f.await("the new pods have done their work", func() bool { return !slices.ContainsFunc(apps, func(app string) bool { return !f.hasWritten(app) }) })
	written := time.Now()
	f.await("the kubelets have measured that", func() bool { return time.Since(written) > kubeletNotices })
	f.judge(apps)
	f.hostTakesRoom()
}

// hostTakesRoom fills the disks to just above their thresholds, which Allocatable does not show. cleave and the kubelets do.
func (f *sizedFleet) hostTakesRoom() {
	warns := func() bool { // of the download that was evicted, which has the larger request
		return regexp.MustCompile(`deployment/(models|maps): requests can't protect it`).MatchString(f.sh("kubectl cleave requests -n shop"))
	}
	if warns() {
		f.t.Error("it warns of a disk that has room")
	}
	for _, n := range f.nodes {
		_, err := n.Shell(f.t.Context(), "fallocate -l $(($(df -m --output=avail / | tail -n 1) - 1300))M /var/backup")
		must(f.t, err)
	}
	f.await("cleave finds too little room", warns)
	f.sh("kubectl delete -n cleave daemonset/cleave --cascade=foreground")
	f.await("the kubelets' figures show that too", warns)
}

// sizedFleet is a cluster with two workers, and a shell with kubectl and the plugin.
type sizedFleet struct {
	*testbed
	t     *testing.T
	nodes [2]*kubeadm.Node
	// bin has the programs, and chart is the file with the chart's objects.
	bin, chart string
}

func newSizedFleet(t *testing.T) *sizedFleet {
	t.Helper()
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	ctx, dir := t.Context(), t.TempDir()
	cleave, err := cluster.Cleave(ctx, dir)
	must(t, err)
	if out, err := exec.CommandContext(ctx, "go", "build", "-o", dir, "../../cmd/kubectl-cleave").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	programs, err := cluster.Programs(ctx, t.Output(), "1.34")
	must(t, err)
	must(t, os.Symlink(programs.Kubectl, filepath.Join(dir, "kubectl")))
	f := &sizedFleet{testbed: &testbed{marks: t.TempDir(), lab: need.Lab(t)}, t: t, bin: dir, chart: filepath.Join(dir, "chart.yaml")}
	chart, err := chartpod.Render(ctx, "cleave", "{proxy: false}")
	must(t, err)
	must(t, os.WriteFile(f.chart, chart, 0o600))
	f.boot(t, "1.34", kubeadm.Options{})
	var all errgroup.Group
	all.Go(func() error { return f.pushApps(ctx, t.Output()) })
	all.Go(func() error { return (&stage{testbed: f.testbed, cleave: cleave}).pushCleave(ctx) })
	for i, name := range []string{"a", "b"} {
		all.Go(func() (err error) {
			f.nodes[i], err = f.Join(ctx, kubeadm.NodeOptions{Name: name, RootBytes: 8 << 30})
			return err
		})
	}
	must(t, all.Wait())
	f.sh("kubectl label node a b pool=workers")
	return f
}

func (f *sizedFleet) sh(script string) string {
	f.t.Helper()
	line := f.Outside("env", "PATH="+f.bin+":"+os.Getenv("PATH"), "KUBECACHEDIR="+f.bin, "sh", "-ec", script)
	out, err := exec.CommandContext(f.t.Context(), line[0], line[1:]...).CombinedOutput()
	if err != nil {
		f.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// says checks the one answer of a command.
func (f *sizedFleet) says(script string, patterns ...string) string {
	f.t.Helper()
	out := f.sh(script)
	f.t.Logf("$ %s\n%s", script, out)
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out) {
			f.t.Errorf("%s: want %s", script, pattern)
		}
	}
	return out
}

// apply runs the commands of an answer as they are.
func (f *sizedFleet) apply(answer string) {
	f.t.Helper()
	f.t.Log(f.sh(strings.Join(regexp.MustCompile(`(?m)^kubectl .*`).FindAllString(answer, -1), "\n")))
}

func (f *sizedFleet) await(what string, done func() bool) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), 4*time.Minute)
	defer cancel()
	if err := wait.Poll(ctx, 2*time.Second, nil, done); err != nil {
		f.t.Fatalf("wait until %s: %v\n%s", what, err, f.sh("kubectl get pods -A -o wide; kubectl get events -A --field-selector type=Warning"))
	}
	f.t.Log(time.Now().Format(time.TimeOnly), what)
}

// pods returns all that an app has had, with its first request and with a patched one.
func (f *sizedFleet) pods(app string) (before, after []pod) {
	request := func(p pod) int64 { return p.Spec.Containers[0].Resources.Requests.StorageEphemeral().Value() }
	for _, namespace := range []string{"shop", "ci", "site", "capped"} {
		for _, p := range f.history.podsIn(namespace) {
			switch {
			case p.Labels["app"] != app:
			case len(before) == 0 || request(p) == request(before[0]):
				before = append(before, p)
			default:
				after = append(after, p)
			}
		}
	}
	return before, after
}

// evictions are the kubelet's messages about some pods. A pod that exits with 0 has them only in its events.
func (f *sizedFleet) evictions(pods []pod) (messages []string) {
	events, err := f.Client.CoreV1().Events("").List(f.t.Context(), metav1.ListOptions{FieldSelector: "reason=Evicted"})
	must(f.t, err)
	for _, p := range pods {
		if i := slices.IndexFunc(events.Items, func(e corev1.Event) bool { return e.InvolvedObject.UID == p.UID }); i >= 0 {
			messages = append(messages, events.Items[i].Message)
		} else if p.harm() == "evicted" {
			messages = append(messages, p.Status.Message)
		}
	}
	return messages
}

// evicted says whether any of some apps was evicted before its patch.
func (f *sizedFleet) evicted(apps ...string) bool {
	return slices.ContainsFunc(apps, func(app string) bool { before, _ := f.pods(app); return len(f.evictions(before)) > 0 })
}

func (f *sizedFleet) hasWritten(app string) bool {
	_, after := f.pods(app)
	return slices.ContainsFunc(after, func(p pod) bool {
		log, err := f.Client.CoreV1().Pods(p.Namespace).GetLogs(p.Name, &corev1.PodLogOptions{Container: "main"}).DoRaw(f.t.Context())
		return err == nil && slices.Contains(strings.Split(string(log), "\n"), "written")
	})
}

// judge wants all patched apps at work without an eviction, the bystander undisturbed, and no further patch.
func (f *sizedFleet) judge(apps []string) {
	for _, app := range apps {
		before, after := f.pods(app)
		was, is := f.evictions(before), f.evictions(after)
		f.t.Logf("%s: %d of %d pods evicted before the patch, %d of %d after it %q", app, len(was), len(before), len(is), len(after), slices.Compact(slices.Concat(was, is)))
		works := func(p pod) bool {
			return p.harm() == "" && (p.Status.Phase == corev1.PodSucceeded || p.runs() && app != "build")
		}
		if len(is) > 0 || !slices.ContainsFunc(after, works) {
			f.t.Errorf("%s does not run undisturbed", app)
		}
	}
	if journal, _ := f.pods("journal"); len(journal) != 1 || journal[0].harm() != "" || f.history.tainted("a") || f.history.tainted("b") {
		f.t.Error("the workload without a patch was disturbed, or a node has DiskPressure")
	}
	f.says("kubectl get pods -n shop -o wide; kubectl cleave requests -A")
	var answer kubectl.Requests
	must(f.t, json.Unmarshal([]byte(f.sh("kubectl cleave requests -A -o json")), &answer))
	for _, app := range apps {
		if !slices.ContainsFunc(answer.Workloads, func(r kubectl.Request) bool { return r.Name == app && r.Usage != nil && r.Changes == "" }) {
			f.t.Errorf("%s does not fit after its patch", app)
		}
	}
}
