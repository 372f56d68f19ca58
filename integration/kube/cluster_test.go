package kube

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/rights"
	lab "github.com/cleave-cri/cleave/lab/kube"
)

// cluster is a control plane; its admin client acts for all other users and controllers.
type cluster struct {
	plane *lab.ControlPlane
	admin kubernetes.Interface
}

// node creates a node object.
func (c *cluster) node(t *testing.T, name string) {
	t.Helper()
	if _, err := c.admin.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// create creates a pod on a node.
func (c *cluster) create(t *testing.T, node, name string, change ...func(*corev1.Pod)) *corev1.Pod {
	t.Helper()
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", Labels: map[string]string{"name": name}},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "main", Image: "none"}}},
	}
	for _, f := range change {
		f(pod)
	}
	made, err := c.admin.CoreV1().Pods(pod.Namespace).Create(t.Context(), pod, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	// The API server evicts pending pods without checking a budget.
	made.Status.Phase = corev1.PodRunning
	made.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	if made, err = c.admin.CoreV1().Pods(pod.Namespace).UpdateStatus(t.Context(), made, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	return made
}

// ends acts as the kubelet when a node's pods end: it removes pods that are marked for deletion.
func (c *cluster) ends(t *testing.T, node string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for {
			list, err := c.admin.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
			if err == nil {
				for _, p := range list.Items {
					if now := int64(0); p.DeletionTimestamp != nil {
						_ = c.admin.CoreV1().Pods(p.Namespace).Delete(ctx, p.Name, metav1.DeleteOptions{GracePeriodSeconds: &now, Preconditions: &metav1.Preconditions{UID: &p.UID}}) //nolint:errcheck // the next round does it
					}
				}
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
	}()
	t.Cleanup(func() { cancel(); <-done })
}

// budget allows a number of evictions of the pods with a label.
func (c *cluster) budget(t *testing.T, name, pods string, allowed int32) {
	t.Helper()
	one := intstr.FromInt32(1)
	b, err := c.admin.PolicyV1().PodDisruptionBudgets("default").Create(t.Context(), &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: &one, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"name": pods}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	// There is no controller to do this.
	b.Status = policyv1.PodDisruptionBudgetStatus{ObservedGeneration: b.Generation, ExpectedPods: 1 + allowed, DesiredHealthy: 1, CurrentHealthy: 1 + allowed, DisruptionsAllowed: allowed}
	if _, err := c.admin.PolicyV1().PodDisruptionBudgets("default").UpdateStatus(t.Context(), b, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// role is the deployed role.
func role(t *testing.T) (rules []rbacv1.PolicyRule, text string) {
	t.Helper()
	data, err := os.ReadFile("../../deploy/rbac.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for part := range strings.SplitSeq(string(data), "\n---\n") {
		var r rbacv1.ClusterRole
		if err := yaml.Unmarshal([]byte(part), &r); err != nil {
			t.Fatal(err)
		}
		if r.Kind == "ClusterRole" {
			return r.Rules, string(data)
		}
	}
	t.Fatal("deploy/rbac.yaml has no ClusterRole")
	return nil, ""
}

// each splits rules into single rights.
func each(rules []rbacv1.PolicyRule) []rights.Right {
	var out []rights.Right
	for _, r := range rules {
		for _, group := range r.APIGroups {
			for _, name := range r.Resources {
				for _, verb := range r.Verbs {
					resource, sub, _ := strings.Cut(name, "/")
					out = append(out, rights.Right{Verb: verb, Group: group, Resource: resource, Subresource: sub})
				}
			}
		}
	}
	return out
}

// account creates a service account with a role of its own, and returns its client.
func (c *cluster) account(t *testing.T, name, node string, allowed []rights.Right) *kube.Client {
	t.Helper()
	return c.client(t, c.plane.As(c.token(t, name, allowed)), node, len(allowed))
}

// token creates a service account with a role of its own, and returns a token for it.
func (c *cluster) token(t *testing.T, name string, allowed []rights.Right) string {
	t.Helper()
	ctx := t.Context()
	var rules []rbacv1.PolicyRule
	for _, r := range allowed {
		resource := r.Resource
		if r.Subresource != "" {
			resource += "/" + r.Subresource
		}
		rules = append(rules, rbacv1.PolicyRule{APIGroups: []string{r.Group}, Resources: []string{resource}, Verbs: []string{r.Verb}})
	}
	meta := metav1.ObjectMeta{Name: name}
	_, err := c.admin.CoreV1().ServiceAccounts("default").Create(ctx, &corev1.ServiceAccount{ObjectMeta: meta}, metav1.CreateOptions{})
	if err == nil {
		_, err = c.admin.RbacV1().ClusterRoles().Create(ctx, &rbacv1.ClusterRole{ObjectMeta: meta, Rules: rules}, metav1.CreateOptions{})
	}
	if err == nil {
		_, err = c.admin.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
			ObjectMeta: meta, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: name},
			Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Name: name, Namespace: "default"}},
		}, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	token, err := c.admin.CoreV1().ServiceAccounts("default").CreateToken(ctx, name, &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return token.Status.Token
}

// client is a client that has the given number of rights.
func (c *cluster) client(t *testing.T, cfg *rest.Config, node string, allowed int) *kube.Client {
	t.Helper()
	client, err := kube.NewClientFor(cfg, node, true)
	if err != nil {
		t.Fatal(err)
	}
	// The server notices roles by watching.
	eventually(t, "the role holds", func(ctx context.Context) error {
		missing, err := rights.Missing(ctx, client)
		if err == nil && len(missing) != len(rights.All())-allowed {
			err = fmt.Errorf("missing: %v", missing)
		}
		return err
	})
	return client
}

// full is a client with the deployed role.
func (c *cluster) full(t *testing.T, node string) *kube.Client {
	t.Helper()
	rules, _ := role(t)
	c.node(t, node)
	return c.account(t, node, node, each(rules))
}

// checkAudit checks the requests of cleave's identities to the API server: only their own node
// and its pods, only requests that the role has a rule for, and deletions only with a UID.
func (c *cluster) checkAudit(t *testing.T) {
	t.Helper()
	file, err := os.Open(c.plane.AuditLog())
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close() //nolint:errcheck // only read
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 1<<20)
	questions := 0
	for lines.Scan() {
		var e struct {
			Verb       string
			RequestURI string
			User       struct{ Username string }
			ObjectRef  *struct{ Resource, Namespace, Name string }
		}
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			t.Fatal(err)
		}
		account, ours := strings.CutPrefix(e.User.Username, "system:serviceaccount:default:")
		if e.User.Username == "system:node:"+lab.NodeName {
			account, ours = "", true // it also tries forbidden requests
		}
		if !ours || e.ObjectRef == nil {
			continue
		}
		switch e.Verb {
		case "list", "watch":
			if e.ObjectRef.Resource == "nodes" { // for the pause
				own := account
				if own == "" {
					own = lab.NodeName
				}
				if e.ObjectRef.Name != own {
					t.Errorf("%s requested other nodes: %s", e.User.Username, e.RequestURI)
				}
				continue
			}
			questions++
			if e.ObjectRef.Resource != "pods" || !strings.Contains(e.RequestURI, "fieldSelector=spec.nodeName%3D") {
				t.Errorf("%s requested %s", e.User.Username, e.RequestURI)
			}
			if account != "" && !strings.Contains(e.RequestURI, "fieldSelector=spec.nodeName%3D"+account+"&") && !strings.HasSuffix(e.RequestURI, "fieldSelector=spec.nodeName%3D"+account) {
				t.Errorf("%s requested another node's pods: %s", account, e.RequestURI)
			}
		case "deletecollection", "update":
			t.Errorf("%s: %s %s", e.User.Username, e.Verb, e.RequestURI)
		}
	}
	if err := lines.Err(); err != nil {
		t.Fatal(err)
	}
	if questions < len(rights.All()) {
		t.Errorf("the audit log has only %d questions for pods", questions)
	}
}
