package kube

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/evict/diskpressure"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/evict"
	"github.com/cleave-cri/cleave/kube/report"
	"github.com/cleave-cri/cleave/kube/rights"
	lab "github.com/cleave-cri/cleave/lab/kube"
)

// testRights: the deployed role is what the code says it needs, each rule with its reason; without
// a single right only the feature that needs it stops working, and doctor names it.
func (c *cluster) testRights(t *testing.T) {
	t.Parallel()
	rules, text := role(t)
	names := func(list []rights.Right) []string {
		var out []string
		for _, r := range list {
			out = append(out, r.String())
		}
		slices.Sort(out)
		return out
	}
	all := each(rules)
	if got, want := names(all), names(rights.All()); !slices.Equal(got, want) {
		t.Fatalf("deploy/rbac.yaml gives %q, cleave needs %q", got, want)
	}
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, "  - apiGroups") && !strings.HasPrefix(lines[i-1], "  #") {
			t.Errorf("deploy/rbac.yaml:%d: the rule has no comment", i+1)
		}
	}
	t.Run("with all", func(t *testing.T) {
		t.Parallel()
		c.lose(t, "with-all", all, "")
	})
	for _, r := range rights.All() {
		t.Run("without "+r.String(), func(t *testing.T) {
			t.Parallel()
			rest := slices.DeleteFunc(slices.Clone(all), func(other rights.Right) bool { return other.String() == r.String() })
			c.lose(t, "without-"+strings.NewReplacer(" ", "-", "/", "-", ".", "-").Replace(r.String()), rest, r.String(), r.Features...)
		})
	}
}

// features are all features that need a right.
func features() (out []rights.Feature) {
	for _, r := range rights.All() {
		out = append(out, r.Features...)
	}
	return out
}

// lose uses all features with some of the rights and compares which of them fail.
func (c *cluster) lose(t *testing.T, name string, allowed []rights.Right, missing string, want ...rights.Feature) {
	t.Helper()
	c.node(t, name)
	c.ends(t, name)
	client := c.account(t, name, name, allowed)
	got := c.use(t, client, name)
	var lost []rights.Feature
	for f, err := range got {
		if err != nil {
			lost = append(lost, f)
		}
	}
	if missing == "list pods" {
		want = nil // this server answers lists with a watch
	}
	slices.Sort(lost)
	slices.Sort(want)
	if !slices.Equal(lost, want) {
		t.Errorf("lost %q, want %q: %v", lost, want, got)
	}
	result := rights.Check(client, features()).Run(t.Context())
	if (missing == "") != (result.Level == doctor.Pass) || !strings.Contains(result.Reason, missing) {
		t.Errorf("doctor says %+v", result)
	}
}

// use tries every feature and returns the errors. Each error must say that a right is missing.
func (c *cluster) use(t *testing.T, client *kube.Client, node string) map[rights.Feature]error {
	t.Helper()
	ctx := t.Context()
	out := map[rights.Feature]error{}
	soft, hard, marked := c.create(t, node, node+"-soft"), c.create(t, node, node+"-hard"), c.create(t, node, node+"-marked")
	c.budget(t, node, hard.Name, 0)
	source, stop := watching(t, client)
	defer stop()
	known := map[string]kube.Pod{}
	eventually(t, "pods are known or refused", func(context.Context) error {
		s := source.Pods()
		for _, p := range s.Pods {
			known[p.Name] = *p
		}
		out[rights.Pods] = nil
		if s.Problem != "" {
			out[rights.Pods] = errors.New(s.Problem)
			if strings.Contains(s.Problem, "forbidden") {
				return nil
			}
		}
		if s.AsOf.IsZero() || len(known) < 3 {
			return fmt.Errorf("known: %+v", s)
		}
		return nil
	})
	for _, p := range []*corev1.Pod{soft, hard, marked} {
		if client.ServiceAccount() {
			break
		}
		eventually(t, "the Node authorizer knows the pod", func(ctx context.Context) error {
			_, err := client.Pod(ctx, p.Namespace, p.Name)
			return err
		})
	}
	order := func(p *corev1.Pod) kube.Pod {
		if k, ok := known[p.Name]; ok {
			return k
		}
		// As from another source.
		return kube.Pod{UID: string(p.UID), APIUID: string(p.UID), Namespace: p.Namespace, Name: p.Name}
	}
	evictor := evict.New(client, evict.Options{})
	_, out[rights.Soft] = evictor.Evict(ctx, evict.Order{Pod: order(soft)})
	outcome, err := evictor.Evict(ctx, evict.Order{Pod: order(hard), Hard: true})
	out[rights.Hard] = err
	if err == nil && outcome.Way != evict.ByDeletion {
		t.Errorf("a pod with a budget went by %q", outcome.Way)
	}
	out[rights.Status] = client.MarkPod(ctx, marked.Namespace, marked.Name, string(marked.UID), "a disk is short", true)
	out[rights.Events] = twoEvents(ctx, client, node)
	out[rights.Conditions] = report.NewConditions(client).Set(ctx, report.ImageFS, true, "1 Gi of 10 Gi left")
	out[rights.Taint] = errors.Join(report.Taint(ctx, client, "autoscaler", client.ServiceAccount(), true), report.Taint(ctx, client, "autoscaler", client.ServiceAccount(), false))
	out[rights.Pressure] = c.announce(t, client, node)
	_, out[rights.Compare] = client.NodeObject(ctx)
	untilTold, told := context.WithCancel(ctx)
	defer told()
	client.WatchPause(untilTold, func(_ string, err error) { out[rights.Pause] = err; told() })
	for f, err := range out {
		if err != nil && !kube.Denied(err) && !strings.Contains(err.Error(), "forbidden") && !errors.Is(err, report.ErrIdentity) {
			t.Errorf("%s: %v, which does not say that a right is missing", f, err)
		}
	}
	return out
}

// twoEvents creates an event, and reports that it has happened again.
func twoEvents(ctx context.Context, client *kube.Client, node string) error {
	e := &eventsv1.Event{
		TypeMeta:   metav1.TypeMeta{APIVersion: "events.k8s.io/v1", Kind: "Event"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: node + ".1"}, EventTime: metav1.NowMicro(), Type: "Warning", Reason: string(report.ThresholdMet),
		Action: "Watching", ReportingController: report.Controller, ReportingInstance: "cleave-" + node, Note: "short",
		Regarding: corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node},
	}
	err := client.CreateEvent(ctx, e)
	if err != nil {
		return err
	}
	e.Series = &eventsv1.EventSeries{Count: 2, LastObservedTime: metav1.NowMicro()}
	return client.PatchEvent(ctx, e)
}

// watching runs a source.
func watching(t *testing.T, client *kube.Client) (*kube.Watch, func()) {
	t.Helper()
	w := kube.NewWatch(client)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		_ = w.Run(ctx) //nolint:errcheck // the context's
		close(done)
	}()
	return w, func() { cancel(); <-done }
}

// testNodeIdentity: with a node's own identity everything works but the taint, and only for its own
// pods.
func (c *cluster) testNodeIdentity(t *testing.T) {
	t.Parallel()
	c.node(t, lab.NodeName)
	c.node(t, "other-node")
	c.ends(t, lab.NodeName)
	client, err := kube.NewClientFor(c.plane.AsNode(), lab.NodeName, false)
	if err != nil {
		t.Fatal(err)
	}
	for f, err := range c.use(t, client, lab.NodeName) {
		if (err != nil) != (f == rights.Taint) {
			t.Errorf("%s: %v", f, err)
		}
	}
	if result := rights.Check(client, features()).Run(t.Context()); result.Level != doctor.Pass {
		t.Errorf("doctor says %+v", result)
	}
	theirs := c.create(t, "other-node", "on-another-node")
	if err := client.EvictPod(t.Context(), "default", theirs.Name, string(theirs.UID), 1); !apierrors.IsForbidden(err) {
		t.Errorf("another node's pod: %v", err)
	}
	c.checkReservations(t, client)
	ours := c.create(t, lab.NodeName, "not-that-pod")
	if err := client.MarkPod(t.Context(), "default", ours.Name, string(theirs.UID), "a disk is short", true); !apierrors.IsInvalid(err) && !apierrors.IsConflict(err) {
		t.Errorf("a pod of another UID is marked: %v", err)
	}
	other, err := kube.NewClientFor(c.plane.AsNode(), "other-node", false)
	if err != nil {
		t.Fatal(err)
	}
	source, stop := watching(t, other)
	defer stop()
	eventually(t, "another node's pods are refused", func(context.Context) error {
		if s := source.Pods(); !strings.Contains(s.Problem, "forbidden") || len(s.Pods) > 0 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
}

// testTokenEnds: a token that the server rejects is like an expired one: nothing is evicted, known
// pods stay known, the problem is reported, and a new token in the file is used without a restart.
func (c *cluster) testTokenEnds(t *testing.T) {
	t.Parallel()
	const node = "token-node"
	ctx := t.Context()
	rules, _ := role(t)
	c.node(t, node)
	c.token(t, node, each(rules))
	p := c.create(t, node, "stays-with-token")
	// The token is bound to a secret and ends with it: the shortest lifetime of a token is ten
	// minutes.
	bound := func(name string) string {
		secret, err := c.admin.CoreV1().Secrets("default").Create(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		token, err := c.admin.CoreV1().ServiceAccounts("default").CreateToken(ctx, node, &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
			BoundObjectRef: &authenticationv1.BoundObjectReference{Kind: "Secret", APIVersion: "v1", Name: name, UID: secret.UID},
		}}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return token.Status.Token
	}
	dir := t.TempDir()
	file, kubeconfig := filepath.Join(dir, "token"), filepath.Join(dir, "kubeconfig")
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(file, bound("first-token"))
	write(kubeconfig, fmt.Sprintf("apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts: [{name: c, context: {cluster: c, user: u}}]\n"+
		"clusters: [{name: c, cluster: {server: %q, insecure-skip-tls-verify: true}}]\nusers: [{name: u, user: {tokenFile: %q}}]\n", c.plane.REST().Host, file))
	client, err := kube.NewClient(kube.ConnectOptions{Kubeconfig: kubeconfig, ServiceAccount: true, Node: node, UserAgent: "cleave"})
	if err != nil {
		t.Fatal(err)
	}
	source, stop := watching(t, client)
	defer stop()
	eventually(t, "the pod is known", func(context.Context) error {
		if s := source.Pods(); len(s.Pods) != 1 || s.Problem != "" {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	if err := c.admin.CoreV1().Secrets("default").Delete(ctx, "first-token", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	// The server caches authentications for 10 s.
	eventually(t, "the token has ended", func(ctx context.Context) error {
		if _, err := client.NodeObject(ctx); !apierrors.IsUnauthorized(err) {
			return fmt.Errorf("the answer is %w", err)
		}
		return nil
	})
	pod := kube.Pod{UID: string(p.UID), APIUID: string(p.UID), Namespace: "default", Name: p.Name}
	if out, err := evict.New(client, evict.Options{}).Evict(ctx, evict.Order{Hard: true, Pod: pod}); !errors.Is(err, evict.ErrDenied) || out.Calls != 0 {
		t.Errorf("evicted with a token that has ended: %+v, %v", out, err)
	}
	if s := source.Pods(); len(s.Pods) != 1 {
		t.Errorf("what was known is forgotten: %+v", s)
	}
	write(file, bound("second-token"))
	eventually(t, "the new token is taken", func(ctx context.Context) error {
		_, err := client.NodeObject(ctx)
		return err
	})
	if now, err := c.admin.CoreV1().Pods("default").Get(ctx, p.Name, metav1.GetOptions{}); err != nil || now.DeletionTimestamp != nil {
		t.Errorf("the pod: %+v, %v", now, err)
	}
}

// announce has a client report DiskPressure. The node gets the taint beforehand, since no controller would set it.
func (c *cluster) announce(t *testing.T, client *kube.Client, node string) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	nodes := c.admin.CoreV1().Nodes()
	_, tainted := nodes.Patch(ctx, node, types.MergePatchType, fmt.Appendf(nil, `{"spec":{"taints":[{"key":%q,"effect":"NoSchedule"}]}}`, corev1.TaintNodeDiskPressure), metav1.PatchOptions{})
	_, calm := nodes.PatchStatus(ctx, node, []byte(`{"status":{"conditions":[{"type":"DiskPressure","status":"False"}]}}`))
	if err := errors.Join(tainted, calm); err != nil {
		t.Fatal(err)
	}
	announcer := diskpressure.NewAnnouncer(func() bool { return true })
	core, logs := observer.New(zap.WarnLevel)
	go announcer.Run(ctx, client, zap.New(core))
	if inForce, _ := announcer.Announce(ctx, "a test", time.Minute); inForce() {
		return nil
	}
	eventually(t, "the log says why", func(context.Context) error {
		if logs.Len() == 0 {
			return errors.New("it is empty")
		}
		return nil
	})
	return fmt.Errorf("the node has no DiskPressure: %v", logs.All()[0].ContextMap())
}
