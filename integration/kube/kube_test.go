package kube

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/evict"
	"github.com/cleave-cri/cleave/kube/rights"
	lab "github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/need"
)

func startCluster(t *testing.T, audit bool) *cluster {
	t.Helper()
	need.Root(t)
	run := need.Lab(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	paths, err := bin.Get(ctx, os.Stderr, "apiserver", "etcd")
	if err != nil {
		t.Fatal(err)
	}
	plane, err := lab.StartControlPlane(ctx, lab.ControlPlaneOptions{
		Dir: filepath.Join(run.Dir(), "plane"), APIServer: paths[0], Etcd: paths[1], Env: run.Env(), Restrict: true, Audit: audit,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("API server's log:\n%s", plane.LogTail())
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), patience)
		defer cancel()
		if err := plane.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return &cluster{plane: plane, admin: plane.Client()}
}

// TestKube starts one control plane for all subtests. They use nodes and namespaces of their own.
func TestKube(t *testing.T) {
	t.Parallel()
	c := startCluster(t, true)
	t.Run("together", func(t *testing.T) {
		t.Run("rights", c.testRights)
		t.Run("node's own identity", c.testNodeIdentity)
		t.Run("successor", c.testSuccessor)
		t.Run("budgets", c.testBudgets)
		t.Run("one allowance", c.testOneAllowance)
		t.Run("absurd pods", c.testAbsurdPods)
		t.Run("storm", c.testStorm)
		t.Run("token ends", c.testTokenEnds)
		t.Run("leases", c.testLeases)
		t.Run("leases of the control plane", c.testControlPlaneLeases)
	})
	// This test stops the server; the restarted one does not remember earlier changes.
	t.Run("server away", c.testServerAway)
	t.Run("410 Gone", c.testGone)
	t.Run("a thousand pods", c.testThousandPods)
	c.checkAudit(t)
}

// testSuccessor: a new pod with the same name, as from a StatefulSet, is never evicted instead of
// the intended one.
func (c *cluster) testSuccessor(t *testing.T) {
	t.Parallel()
	const node = "successor-node"
	client := c.full(t, node)
	c.ends(t, node)
	first := c.create(t, node, "db-0")
	order := evict.Order{Hard: true, Pod: kube.Pod{UID: string(first.UID), APIUID: string(first.UID), Namespace: "default", Name: "db-0"}}
	if _, err := evict.New(client, evict.Options{}).Evict(t.Context(), order); err != nil {
		t.Fatal(err)
	}
	second := c.create(t, node, "db-0")
	if out, err := evict.New(client, evict.Options{}).Evict(t.Context(), order); !errors.Is(err, evict.ErrNotThis) || out.Calls != 0 {
		t.Errorf("%+v, %v", out, err)
	}
	// Even if the last check was too early.
	if err := client.EvictPod(t.Context(), "default", "db-0", string(first.UID), 1); !apierrors.IsConflict(err) {
		t.Errorf("evict by an old UID: %v", err)
	}
	if err := client.DeletePod(t.Context(), "default", "db-0", string(first.UID), 1); !apierrors.IsConflict(err) {
		t.Errorf("delete by an old UID: %v", err)
	}
	now, err := c.admin.CoreV1().Pods("default").Get(t.Context(), "db-0", metav1.GetOptions{})
	if err != nil || now.UID != second.UID || now.DeletionTimestamp != nil {
		t.Errorf("the successor: %+v, %v", now, err)
	}
}

// testBudgets: a budget protects a pod from soft evictions permanently and from hard ones for a
// while; two budgets, which the API server can't handle, do the same.
func (c *cluster) testBudgets(t *testing.T) {
	t.Parallel()
	const node = "budget-node"
	client := c.full(t, node)
	c.ends(t, node)
	evictor := evict.New(client, evict.Options{})
	for _, budgets := range []int{0, 1, 2} {
		name := fmt.Sprintf("with-%d-budgets", budgets)
		p := c.create(t, node, name)
		for i := range budgets {
			c.budget(t, fmt.Sprintf("%s-%d", name, i), name, 0)
		}
		pod := kube.Pod{UID: string(p.UID), APIUID: string(p.UID), Namespace: "default", Name: name}
		if budgets > 0 {
			out, err := evictor.Evict(t.Context(), evict.Order{Pod: pod})
			if !errors.Is(err, evict.ErrBudget) || out.Way != "" {
				t.Errorf("%s, soft: %+v, %v", name, out, err)
			}
			if _, err := evict.New(client, evict.Options{NoDirectDeletion: true}).Evict(t.Context(), evict.Order{Pod: pod, Hard: true}); err == nil {
				t.Errorf("%s went although it may not be deleted", name)
			}
			if now, err := c.admin.CoreV1().Pods("default").Get(t.Context(), name, metav1.GetOptions{}); err != nil || now.DeletionTimestamp != nil {
				t.Fatalf("%s after refusals: %+v, %v", name, now, err)
			}
		}
		out, err := evictor.Evict(t.Context(), evict.Order{Pod: pod, Hard: true})
		want := evict.Outcome{Way: evict.ByEviction, Calls: 1}
		switch budgets {
		case 1:
			want = evict.Outcome{Way: evict.ByDeletion, Calls: 4, Refusals: 3}
		case 2:
			want = evict.Outcome{Way: evict.ByDeletion, Calls: 2}
		}
		if err != nil || out.Way != want.Way || out.Calls != want.Calls || out.Refusals != want.Refusals || out.GoneAt == nil {
			t.Errorf("%s, hard: %+v, %v; want %+v", name, out, err, want)
		}
	}
}

// testAbsurdPods: every pod that the API server accepts is read as it is meant or reported as a
// fault, and hides no other pod.
func (c *cluster) testAbsurdPods(t *testing.T) {
	t.Parallel()
	const node = "absurd-node"
	client := c.full(t, node)
	request := func(text string) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse(text)}
		}
	}
	c.create(t, node, "usual", request("1Gi"))
	c.create(t, node, "huge", request("9223372036854775807"))
	c.create(t, node, "larger", request("1e30"))
	c.create(t, node, "fine", request("1500m"))
	c.create(t, node, "nothing", request("0"))
	c.create(t, node, "silent")
	source, stop := watching(t, client)
	defer stop()
	eventually(t, "all are known", func(context.Context) error {
		if s := source.Pods(); len(s.Pods) != 6 || s.Problem != "" {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	got := map[string]string{}
	for _, p := range source.Pods().Pods {
		got[p.Name] = "not known"
		if q := p.Containers[0].Requests.EphemeralStorage; q != nil {
			got[p.Name] = q.String()
		}
		if len(p.Faults) > 0 {
			t.Errorf("%s: %q", p.Name, p.Faults)
		}
	}
	for name, want := range map[string]string{"usual": "1Gi", "huge": "9223372036854775807", "larger": "1e30", "fine": "1500m", "nothing": "0", "silent": "not known"} {
		if got[name] != want {
			t.Errorf("%s requests %s, want %s", name, got[name], want)
		}
	}
}

// testServerAway: without a server nothing is evicted, known pods stay known with their age, and
// when the server is back everything continues automatically.
func (c *cluster) testServerAway(t *testing.T) {
	const node = "away-node"
	rules, _ := role(t)
	c.node(t, node)
	client := c.account(t, node, node, each(rules))
	c.ends(t, node)
	p := c.create(t, node, "stays")
	source, stop := watching(t, client)
	defer stop()
	knows := func(n int) func(context.Context) error {
		return func(context.Context) error {
			if s := source.Pods(); len(s.Pods) != n || s.Problem != "" {
				return fmt.Errorf("%+v", s)
			}
			return nil
		}
	}
	eventually(t, "the pod is known", knows(1))
	before := source.Pods().AsOf
	if err := c.plane.KillServer(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the server is missed", func(context.Context) error {
		if s := source.Pods(); s.Problem == "" || len(s.Pods) != 1 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	away := source.Pods().AsOf
	out, err := evict.New(client, evict.Options{}).Evict(t.Context(), evict.Order{Hard: true, Pod: kube.Pod{UID: string(p.UID), APIUID: string(p.UID), Namespace: "default", Name: p.Name}})
	if !errors.Is(err, evict.ErrUnreachable) || out.Way != "" {
		t.Errorf("evicted without a server: %+v, %v", out, err)
	}
	if got := source.Pods().AsOf; !got.Equal(away) || got.Before(before) {
		t.Errorf("what is known is of %s, was of %s, although the server does not answer", got, away)
	}
	if result := rights.Check(client, features()).Run(t.Context()); result.Level != doctor.Warn || !strings.Contains(result.Reason, "the permissions are unknown") {
		t.Errorf("doctor says %+v", result)
	}
	if os.Getenv(longEnv) != "" {
		eventually(t, "it is away for a minute", func(context.Context) error {
			if age := time.Since(away); age < time.Minute {
				return fmt.Errorf("it is away for %s", age)
			}
			return nil
		})
	}
	// Known pods still count, marked as old, up to a limit; after that none of them can be evicted.
	if pods, left := nodestate.Pods(kube.Merge(source.Pods()), away.Add(time.Minute), 59*time.Second); len(pods) != 0 || len(left) != 1 || !strings.Contains(left[0].Reason, "known from 1m0s ago") {
		t.Errorf("beyond the limit %+v, %q", pods, left)
	}
	c.holdsAtTheLimit(t, &filled{source: source, evictor: evict.New(client, evict.Options{})}, string(p.UID))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := c.plane.StartServer(ctx); err != nil {
		t.Fatal(err)
	}
	c.create(t, node, "new")
	eventually(t, "the server is back", knows(2))
	if now, err := c.admin.CoreV1().Pods("default").Get(t.Context(), p.Name, metav1.GetOptions{}); err != nil || now.UID != p.UID || now.DeletionTimestamp != nil {
		t.Errorf("the pod: %+v, %v", now, err)
	}
	// An invalid token: known pods stay, and the problem is reported.
	broken, err := kube.NewClientFor(&rest.Config{Host: c.plane.REST().Host, BearerToken: "expired", TLSClientConfig: rest.TLSClientConfig{Insecure: true}}, node, true)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := evict.New(broken, evict.Options{}).Evict(t.Context(), evict.Order{Hard: true, Pod: kube.Pod{UID: string(p.UID), APIUID: string(p.UID), Namespace: "default", Name: p.Name}}); !errors.Is(err, evict.ErrDenied) || out.Calls != 0 {
		t.Errorf("with an expired token: %+v, %v", out, err)
	}
}

// holdsAtTheLimit: on a node whose disk is short decisions continue without a server, and name the
// pod to evict, which stays, because the eviction fails; when the known pods are too old, none is
// named any more.
func (c *cluster) holdsAtTheLimit(t *testing.T, f *filled, uid string) {
	t.Helper()
	f.maxAge.Store(int64(time.Hour))
	k := f.newLoop(4)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { k.Run(ctx) })
	defer func() { cancel(); running.Wait() }() // before the server is back
	last := func(what string, ok func(engine.Decision) bool) {
		eventually(t, what, func(context.Context) error {
			list := f.seen()
			if len(list) == 0 || !ok(list[len(list)-1].Decision) {
				return fmt.Errorf("after %d passes: %+v", len(list), k.Status())
			}
			return nil
		})
	}
	last("a decision names the pod", func(d engine.Decision) bool { return d.Victim != nil && d.Victim.UID == uid })
	f.maxAge.Store(1)
	last("decisions hold", func(d engine.Decision) bool { return d.Outcome == engine.Pressure && d.NoVictim == "SYN-24" })
}

// testGone: a watch that starts from a version which the server has forgotten gets 410 Gone, and
// starts over without help.
func (c *cluster) testGone(t *testing.T) {
	const node = "gone-node"
	rules, _ := role(t)
	c.node(t, node)
	cfg, s := c.plane.As(c.token(t, node, each(rules))), &sleeper{}
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { s.next = next; return s })
	source, stop := watching(t, c.client(t, cfg, node, len(rights.All())))
	defer stop()
	knows := func(names ...string) func(context.Context) error {
		return func(context.Context) error {
			snapshot := source.Pods()
			var got []string
			for _, p := range snapshot.Pods {
				got = append(got, p.Name)
			}
			if slices.Sort(got); !slices.Equal(got, names) || snapshot.Problem != "" || snapshot.AsOf.IsZero() {
				return fmt.Errorf("known are %q; %s", got, snapshot.Problem)
			}
			return nil
		}
	}
	// A watch that ends at once, without any event, is followed by a list.
	eventually(t, "it watches", knows())
	first := c.create(t, node, "before-the-night")
	eventually(t, "the pod is known", knows(first.Name))
	if err := s.wake(); err != nil {
		t.Fatal(err)
	}
	c.create(t, node, "in-the-morning")
	now := int64(0)
	if err := c.admin.CoreV1().Pods("default").Delete(t.Context(), first.Name, metav1.DeleteOptions{GracePeriodSeconds: &now}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "what changed meanwhile is known", knows("in-the-morning"))
	if s.gone.Load() == 0 {
		t.Error("the server never said 410 Gone, so that this shows nothing about it")
	}
}
