package cluster_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/episode/account"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/nspawn"
)

const evictedSeedEnv = "CLEAVE_EVICTED_SEED"

// TestEvicted has kubelets with default settings evict pods in a cluster without cleave, and deletes a third of those. Then
// it asks why each went: as root on its node, and as the owner of its namespace. It asks again when the API server has
// forgotten the deleted pods, and the owner once more when the nodes and all pods are gone.
func TestEvicted(t *testing.T) {
	if os.Getenv(evictedSeedEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-evicted runs it")
	}
	s := &evictedSuite{seed: uint64(number(t, evictedSeedEnv)), joining: make(chan struct{}, joinsAtOnce)}
	s.testbed, s.plugin = bootWithPrograms(t)
	s.kubectl(t, "create priorityclass important --value 1000")
	nodes := make([]*incidentNode, len(incidents()))
	sideBySide(incidents(), func(i int, c incident) {
		<-time.After(time.Duration(i) * time.Second) // the long ones first
		t.Run(c.name, func(t *testing.T) { nodes[i] = s.play(t, i, c) })
	})
	nodes = slices.DeleteFunc(nodes, func(n *incidentNode) bool { return n == nil })

	_, err := s.ControlPlane.Shell(t.Context(), "crictl stop -t 0 $(crictl ps -q --name kube-apiserver)")
	must(t, err)
	diskNode{b: s.testbed, Node: s.ControlPlane, t: t}.says("kubectl --kubeconfig "+kubeadm.AdminConfig+" get --raw /readyz", "^ok")
	for _, n := range nodes {
		n.t = t
		s.askAll(n, rootLater, ownerLater)
		must(t, n.Close(t.Context()))
		s.kubectl(t, "delete node "+n.Name, "delete pods --all-namespaces --force --field-selector spec.nodeName="+n.Name)
		s.askAll(n, ownerNodeGone)
	}
	t.Logf("seed %d, %d pods deleted\n%s", s.seed, s.deleted.Load(), &s.counts)
	if len(nodes) == len(incidents()) {
		s.counts.check(t)
	}
}

type evictedSuite struct {
	*testbed
	plugin  string
	seed    uint64
	joining chan struct{}
	deleted atomic.Int32
	counts  answerCounts
}

// bootWithPrograms makes a cluster with default settings, whose nodes have cleave's file but do not run it.
func bootWithPrograms(t *testing.T) (_ *testbed, plugin string) {
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	cleave, err := cluster.Cleave(t.Context(), t.TempDir())
	must(t, err)
	b := &testbed{marks: t.TempDir(), lab: need.Lab(t)}
	b.boot(t, "1.34", kubeadm.Options{Binds: []nspawn.Bind{{Host: cleave, Machine: "/usr/local/bin/cleave"}}})
	return b, buildPlugin(t, cleave)
}

// kubectl runs commands as the administrator.
func (s *evictedSuite) kubectl(t *testing.T, commands ...string) {
	t.Helper()
	_, err := s.ControlPlane.Shell(t.Context(), "export KUBECONFIG="+kubeadm.AdminConfig+"; kubectl "+strings.Join(commands, "; kubectl "))
	must(t, err)
}

// play plays an incident, and asks about its pods. The node keeps the truths of those that went.
func (s *evictedSuite) play(t *testing.T, index int, c incident) *incidentNode {
	s.joining <- struct{}{}
	node, err := s.Join(t.Context(), kubeadm.NodeOptions{Name: c.name, RootBytes: 2 << 30, RootMkfsArgs: []string{"-N", "30000"}})
	<-s.joining
	must(t, err)
	n := &incidentNode{diskNode{b: s.testbed, Node: node, t: t}, c, rand.New(rand.NewPCG(s.seed, uint64(index))), map[string]truth{}, ""}
	for _, namespace := range []string{n.Name, n.neighbour()} {
		s.kubectl(t, "create namespace "+namespace, fmt.Sprintf("create rolebinding owner -n %[1]s --clusterrole view --user %[1]s", namespace))
	}
	n.startBystanders()
	if out := n.output("cleave; cleave timeline"); strings.Contains(out, "LAST") || !strings.Contains(out, "No events found") {
		t.Errorf("before anything has happened:\n%s", out)
	}
	c.play(n)
	ended, running := n.awaitEvictions()
	for _, name := range running {
		if got, _ := s.ask(n, rootSoon, name); len(got) > 0 {
			t.Errorf("%s still runs: %+v", name, got)
		}
		delete(n.truths, name)
	}
	n.sh(n.cleanUp)
	for name, is := range n.truths {
		for _, who := range []asker{rootSoon, ownerSoon} {
			if text := s.text(n, who, name); !regexp.MustCompile(is.says).MatchString(strings.Join(strings.Fields(text), " ")) {
				t.Errorf("%s, %s: want %s in\n%s", name, who, is.says, text)
			}
		}
	}
	n.random.Shuffle(len(ended), func(i, j int) { ended[i], ended[j] = ended[j], ended[i] })
	for _, name := range ended[:(len(ended)+index%3)/3] {
		s.kubectl(t, "delete pod -n "+strings.Replace(name, "/", " ", 1))
		s.deleted.Add(1)
	}
	s.askAll(n, rootSoon, ownerSoon)
	n.checkVerdict()
	if c.name == "emptydir" {
		s.checkEmptyDir(n)
	}
	must(t, os.WriteFile(filepath.Join(t.ArtifactDir(), "kubelet.log"), []byte(n.output("journalctl -u kubelet -o short-unix")), 0o600))
	return n
}

func (n *incidentNode) output(script string) string {
	n.t.Helper()
	out, err := n.Shell(n.t.Context(), script)
	must(n.t, err)
	return out
}

// awaitEvictions waits until the kubelet has evicted pods, and then none for longer than its longest pause.
func (n *incidentNode) awaitEvictions() (ended, running []string) {
	for began, changed := time.Now(), time.Now(); len(ended) == 0 || time.Since(changed) < 45*time.Second; <-time.After(2 * time.Second) {
		before := len(ended)
		ended, running = nil, nil
		for _, p := range n.list() {
			if name := p.Namespace + "/" + p.Name; (pod{Pod: &p}).ended() {
				ended = append(ended, name)
			} else {
				running = append(running, name)
			}
		}
		if len(ended) != before {
			changed = time.Now()
		}
		if time.Since(began) > 2*patience {
			n.t.Fatalf("none of %v was evicted", running)
		}
	}
	slices.Sort(ended)
	return ended, running
}

// checkVerdict does what a person does who knows no pod's name.
func (n *incidentNode) checkVerdict() {
	verdict, timeline := n.output("cleave"), n.output("cleave timeline")
	n.t.Logf("cleave:\n%s\ncleave timeline:\n%s", verdict, timeline)
	m := regexp.MustCompile(`LAST +\S+ the kubelet evicted (\S+) .*\n +(cleave explain .*)`).FindStringSubmatch(verdict)
	if m == nil || !strings.Contains(n.output(m[2]), m[1]+" was evicted by the kubelet") {
		n.t.Error("the verdict does not lead to an eviction")
	}
	for name := range n.truths {
		if count := strings.Count(timeline, " "+name+" by the kubelet"); count != 1 {
			n.t.Errorf("the timeline has %s %d times", name, count)
		}
	}
}

// checkEmptyDir reads the answers for a pod whose message names only its small layer, and for one that comes too soon after it.
func (s *evictedSuite) checkEmptyDir(n *incidentNode) {
	n.start(n.Name, "next", "true", truth{})
	delete(n.truths, n.Name+"/next")
	n.awaitPod("next", "is rejected", func(p pod) bool { return p.Status.Phase == corev1.PodFailed })
	plugin := pluginNode{n.diskNode, s.plugin}
	for _, who := range []asker{rootSoon, ownerSoon} {
		plugin.judge(string(who), s.text(n, who, n.Name+"/executor-4"), `(?s)leaves\s+out\s+emptyDir\s+scratch.*What to change.*requests\.ephemeral-storage.*sizeLimit`)
		plugin.judge(string(who), s.text(n, who, n.Name+"/next"), `(?s)was rejected .* DiskPressure\. It never ran.*1\. emptydir/executor-4`)
	}
	plugin.asks("explain emptydir/executor-4", `(?s)^exit status 0\nemptydir/executor-4 was evicted.*--debug-pod`)
	plugin.asks("explain emptydir/executor-4 --debug-pod", `(?s)^exit status 0\nStarting the Job.*the\s+kubelet's\s+journal.*shortage\s+ended\s+after`)
	plugin.asks("explain emptydir/executor-4 --as "+n.neighbour(), `^exit status 1\n[^\n]*you may not get pods in namespace emptydir[^\n]*\n$`)
}

// text is what a command says of a pod. An owner must learn nothing of the other namespace.
func (s *evictedSuite) text(n *incidentNode, who asker, name string, flags ...string) string {
	namespace, _, _ := strings.Cut(name, "/")
	cmd := n.Command(n.t.Context(), append([]string{"cleave", "explain", name}, flags...)...)
	if who.isOwner() {
		line := s.Outside(append([]string{s.plugin, "explain", name, "--as", namespace}, flags...)...)
		cmd = exec.CommandContext(n.t.Context(), line[0], line[1:]...)
	}
	var complaint strings.Builder
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		n.t.Errorf("%s, %s: %v: %s", name, who, err, &complaint)
	}
	for _, m := range regexp.MustCompile(`([\w-]*`+n.Name+`)/`).FindAllStringSubmatch(string(out), -1) {
		if who.isOwner() && m[1] != namespace {
			n.t.Errorf("the owner of %s learns of %s:\n%s", namespace, m[1], out)
		}
	}
	return string(out)
}

func (s *evictedSuite) ask(n *incidentNode, who asker, name string) (_ account.Accounts, text string) {
	var answer struct{ Evictions account.Accounts }
	if err := json.Unmarshal([]byte(s.text(n, who, name, "-o", "json")), &answer); err != nil {
		n.t.Errorf("%s, %s: %v", name, who, err)
	}
	var out strings.Builder
	_ = answer.Evictions.WriteText(&out) //nolint:errcheck // a builder has none
	return answer.Evictions, out.String()
}

// askAll counts the answers about each pod that went.
func (s *evictedSuite) askAll(n *incidentNode, askers ...asker) {
	for _, who := range askers {
		row := who
		if who == rootSoon && n.cleanUp != "" {
			row = rootTooLate
		}
		var all sync.WaitGroup
		for name, is := range n.truths {
			all.Go(func() {
				got, text := s.ask(n, who, name)
				if len(got) != 1 {
					n.t.Errorf("%s, %s: want one eviction:\n%s", name, who, text)
					return
				}
				n.t.Logf("%s, %s: is %s %s, answer %s %s\n%s", name, who, is.rule, is.role, got[0].Rule, got[0].Role, text)
				if fault := s.counts.add(row, is, got[0]); fault != "" {
					n.t.Errorf("%s, %s: %s", name, who, fault)
				}
				if is.rule == episode.Memory && len(got[0].Inferred)+len(got[0].Change) > 0 {
					n.t.Errorf("%s, %s: it does not stop at memory", name, who)
				}
			})
		}
		all.Wait()
	}
}
