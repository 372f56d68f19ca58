package status

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/cleave-cri/cleave/integration/testnode"
)

// tighten makes the node's own disk short by some MiB.
func (n prunedNode) tighten(mib int64) {
	n.t.Helper()
	top := n.Disks["node"].Path()
	testnode.Leave(n.t, filepath.Join(top, fmt.Sprint("backup-", time.Now().UnixNano())), testnode.SpaceOf(n.t, top).CapacityBytes*2/5-mib<<20)
}

// registryAnswers has a server take the registry's place that gives one status to all, until restore is called.
func (n prunedNode) registryAnswers(code int) (restore func()) {
	n.t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }))
	n.t.Cleanup(server.Close)
	hosts := n.HostsDir()
	testnode.Must(n.t, os.WriteFile(filepath.Join(hosts, "_default", "hosts.toml"), fmt.Appendf(nil, "server = %q", server.URL), 0o600))
	return func() { testnode.Must(n.t, n.Registry.WriteHosts(hosts)) }
}

// changeKubeconfig changes the kubelet's file, until restore is called.
func (n prunedNode) changeKubeconfig(change func(*clientcmdapi.Cluster, *clientcmdapi.AuthInfo)) (restore func()) {
	n.t.Helper()
	file := filepath.Join(n.Run.Dir(), "kubelet", "kubeconfig")
	old, err := clientcmd.LoadFromFile(file)
	testnode.Must(n.t, err)
	next := old.DeepCopy()
	change(next.Clusters[next.Contexts[next.CurrentContext].Cluster], next.AuthInfos[next.Contexts[next.CurrentContext].AuthInfo])
	testnode.Must(n.t, clientcmd.WriteToFile(*next, file))
	return func() { testnode.Must(n.t, clientcmd.WriteToFile(*old, file)) }
}

// advisesNoDeletion checks that no line of FIX deletes without asking.
func (n prunedNode) advisesNoDeletion(patterns ...string) {
	n.t.Helper()
	if verdict := n.saysAlone(n.t, "status", patterns...); strings.Contains(verdict, "--yes") || strings.Contains(verdict, "kubectl delete") {
		n.t.Errorf("it advises a deletion:\n%s", verdict)
	}
}

// TestPruneLosesNothingNeeded has one node with a short disk for all its parts. Each ends with the nearest case in which
// the same thing has to go.
func TestPruneLosesNothingNeeded(t *testing.T) {
	t.Parallel()
	n := start(t, "node")
	prunedNode{n, t}.tighten(-15)
	t.Run("another node's list", func(t *testing.T) { prunedNode{n, t}.withAnEmptyList() })
	prunedNode{n, t}.schedule("bystander", "sleep 9999", corev1.PodRunning)
	t.Run("the registry", func(t *testing.T) { prunedNode{n, t}.withoutTheRegistry() })
	t.Run("a credential program", func(t *testing.T) { prunedNode{n, t}.withSlowCredentials() })
	t.Run("Docker's chain of snapshots", func(t *testing.T) { pullsOn(t, n).besideDocker() })
	t.Run("the log of a crash", func(t *testing.T) { prunedNode{n, t}.afterACrash() })
}

// withAnEmptyList: the API server lists no pods, as for the new name of a renamed host, and none is running.
func (n prunedNode) withAnEmptyList() {
	n.pull("local")
	report := n.schedule("report", "fallocate -l 10M /output", corev1.PodSucceeded, "local")
	testnode.Must(n.t, os.MkdirAll(filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods", string(report.UID)), 0o755)) // as a real kubelet has
	empty := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch w.Header().Set("Content-Type", "application/json"); {
		case r.URL.Query().Has("sendInitialEvents"):
			w.WriteHeader(http.StatusUnprocessableEntity)
		case !r.URL.Query().Has("watch"):
			fmt.Fprint(w, `{"apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": "1"}, "items": []}`)
		}
	}))
	defer empty.Close()
	restore := n.changeKubeconfig(func(c *clientcmdapi.Cluster, _ *clientcmdapi.AuthInfo) { *c = clientcmdapi.Cluster{Server: empty.URL} })
	n.saysAlone(n.t, "prune --yes --include finished-pods", works, `Nothing can be deleted`, `\n! .*lacks 1 of the 1 pods`)
	restore()
	n.hasImages("local")
	n.saysAlone(n.t, "prune --yes --include finished-pods", works, `Deleted .*1 finished pod`)
}

func (n prunedNode) withoutTheRegistry() {
	n.pull("backup")
	for code, why := range map[int]string{
		http.StatusForbidden: `registry.lab can't be reached`, http.StatusBadGateway: `registry.lab can't be reached`, http.StatusNotFound: `not found at registry.lab`,
	} {
		n.registryAnswers(code)
		n.advisesNoDeletion(works)
		n.saysAlone(n.t, "prune --yes", works, `--include unpullable-images`, why)
		n.hasImages("backup", "local")
	}
	defer n.registryAnswers(http.StatusUnauthorized)()
	n.runsFix(n.t, fixLine(n.t, n.saysAlone(n.t, "status"), `^cleave prune --yes .*1 unused image; not checked: registry.lab needs credentials`), n.Runtime.Root())
	n.hasImages("local")
}

// withSlowCredentials: a verdict does not wait for as long as a prune does, and then advises nothing riskier.
func (n prunedNode) withSlowCredentials() {
	n.pull("old")
	defer n.changeKubeconfig(func(_ *clientcmdapi.Cluster, user *clientcmdapi.AuthInfo) {
		const version = "client.authentication.k8s.io/v1"
		answer := fmt.Sprintf(`{"apiVersion": %q, "kind": "ExecCredential", "status": {"token": %q}}`, version, user.Token)
		*user = clientcmdapi.AuthInfo{Exec: &clientcmdapi.ExecConfig{
			APIVersion: version, InteractiveMode: clientcmdapi.NeverExecInteractiveMode, Command: "/bin/sh", Args: []string{"-c", `exec 2>&-; sleep 7; echo "$0"`, answer},
		}}
	})()
	if verdict := n.saysAlone(n.t, "status", `cleave prune `); strings.Contains(verdict, "--include") || strings.Contains(verdict, "kubectl delete") {
		n.t.Errorf("a late answer has led to a riskier step:\n%s", verdict)
	}
	n.prunes("", "1 unused image")
}

// besideDocker: Docker's containers name no image, and have a snapshot ID-init between their own and the image's.
func (n pullNode) besideDocker() {
	moby := func(args string) string { return n.ctr(strings.Fields("-n moby " + args)...) }
	n.push(shopImages+"proxy", 4)
	moby("images pull " + n.hosts + " " + shopImages + "proxy")
	moby("snapshots prepare work " + regexp.MustCompile(`sha256:\w+`).FindString(moby("snapshots ls")))
	moby("snapshots commit proxy-init work")
	moby("snapshots prepare proxy proxy-init")
	n.prunes("--include other-namespaces", "")
	moby("snapshots rm proxy proxy-init")
	testnode.Must(n.t, n.store.Collect(n.t.Context()))
	n.prunes("--include other-namespaces", "1 unused image outside Kubernetes")
}

// afterACrash: its log is not promised as room while a log shipper has it open, and its loss is named.
func (n prunedNode) afterACrash() {
	uid := n.fullNode.schedule(n.t, "crashed", "0", "[ -e /data/once ] && exec sleep 9999; touch /data/once; fallocate -l 10M /core; exit 1")
	logs := filepath.Join(n.Cleave.Config().Filesystems.Logs, "shop_crashed_"+uid, "app")
	testnode.Await(n.t, "it runs again", time.Minute, func() error { _, err := os.Stat(logs + "/1.log"); return err })
	testnode.Allocate(n.t, logs+"/0.log", 20<<20)
	n.saysAlone(n.t, "prune", `30\.\dMi  1 old container: .*kubectl logs --previous`)
	shipper, err := os.Open(logs + "/0.log")
	testnode.Must(n.t, err)
	defer func() { testnode.Must(n.t, shipper.Close()) }()
	n.runsFix(n.t, fixLine(n.t, n.saysAlone(n.t, "status"), `frees 10\.\dMi: 1 old container; .*kubectl logs --previous`), n.Runtime.Root())
}

func TestTheFixForOneDiskLeavesTheOtherAlone(t *testing.T) {
	t.Parallel()
	n := pullsOn(t, start(t, "node", "images"))
	n.pull("model")
	web := n.schedule("web", "sleep 9999", corev1.PodRunning)
	rotated := filepath.Join(n.Cleave.Config().Filesystems.Logs, "shop_web_"+string(web.UID), "app", "0.log.20260101-00000")
	testnode.Allocate(t, rotated+"0", 40<<20)
	testnode.Allocate(t, rotated+"1", 1)
	n.backdate(rotated + "0")
	n.tighten(10)
	n.runsFix(t, fixLine(t, n.saysAlone(t, "status"), `--include rotated-logs --disk `), n.Disks["node"].Path())
	for _, unknown := range []string{"/proc", n.Runtime.Root() + "/absent", ""} {
		n.saysAlone(t, "prune --yes --disk="+unknown, fails, `none of the disks`)
	}
	n.hasImages("model")
	n.saysAlone(t, "prune --yes --disk "+n.Runtime.Root(), works, `Deleted 1 unused image`)
}
