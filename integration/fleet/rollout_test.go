package fleet

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// rollout is a cluster of two nodes with the chart. On bad, cleave can't start.
type rollout struct {
	charted
	good, bad *node
}

// TestRollout follows the chart from its install to its uninstall. Its parts build on each other.
func TestRollout(t *testing.T) {
	c := startCluster(t, nil)
	r := rollout{c.release(t, "1.0.0", "1.1.0"), c.boot(t, kubeadm.NodeOptions{Name: "good"}), c.boot(t, kubeadm.NodeOptions{Name: "bad"})}
	r.bad.sh(t, `mkdir /etc/systemd/system/cleave.service.d; printf '[Service]\nExecStartPre=/bin/sh -c "echo the policy forbids it; false"\n' >/etc/systemd/system/cleave.service.d/policy.conf`)
	nodes := []*node{r.good, r.bad}
	r.add(t, nodes...)
	helm := func(t *testing.T, version, set string) {
		t.Helper()
		r.helm(t, "upgrade --install", version, "nodeSelector.cleave=yes,reclaim=true,"+set)
	}

	part(t, "a node that fails goes back and stops the roll-out", func(t *testing.T) {
		r.label(t, r.bad)
		helm(t, "1.0.0", "rollout.leases=2")
		r.says(t, "bad has been changing", "rollout")
		t.Log(r.says(t, "The roll-out is stopped", "rollout"))
		contains(t, r.do(t, r.plugin, "rollout"), "bad failed", "the policy forbids it", "went back and runs without cleave")
		r.unchanged(t, r.bad)
		check(t, r.ready(t, "bad"))
		// The first lease is free, and the chart no longer has the one with the failure.
		helm(t, "1.0.0", "rollout.leases=1")
		contains(t, r.kubectl(t, "get lease -n cleave cleave-rollout-1"), "bad")
		r.label(t, r.good)
		await(t, "good waits", func() error { return r.logged(t, r.good, "the roll-out is stopped") })
		r.unchanged(t, r.good)
	})
	part(t, "it goes on when an operator has looked", func(t *testing.T) {
		attempts := "journalctl -u cleave-rollout | grep -c 'Started '"
		contains(t, r.do(t, r.plugin, "rollout", "--resume"), "goes on")
		await(t, "good is installed", func() error { return r.serving(t, r.good, "1.0.0") })
		r.good.sh(t, kubeletUsesCleave)
		check(t, r.logged(t, r.bad, "does not try the same version again"))
		if p := r.pod(t, r.bad); r.serving(t, r.bad, "1.0.0") == nil || r.bad.sh(t, attempts) != "1" {
			t.Errorf("bad made %s attempts; its pod has the status %+v", r.bad.sh(t, attempts), p.Status)
		}
		contains(t, r.do(t, r.plugin, "rollout"), "not stopped")
	})
	r.writer(t)
	part(t, "kubectl cleave", r.testPlugin)
	part(t, "commands in the pod reach the node's cleave", func(t *testing.T) {
		in := "exec -n cleave " + r.pod(t, r.good).Name + " -- /cleave "
		if said := r.kubectl(t, in+"status --all"); !strings.Contains(said, "default/writer") || strings.Contains(said, "No cleave is running") {
			t.Errorf("the status is not that of the node's cleave:\n%s", said)
		}
		r.kubectl(t, in+"plan")
		contains(t, r.do(t, "sh", "-c", "! "+r.programs.Kubectl+" exec -n cleave "+r.pod(t, r.bad).Name+" -- /cleave plan 2>&1"), "not installed on this node")
		contains(t, r.do(t, "sh", "-c", "! "+r.programs.Kubectl+" "+in+"explain 'no/$HOME' 2>&1"), "$HOME", "exit code 1")
	})
	part(t, "an upgrade under load loses no call and restarts no pod", r.testUpgrade(func(t *testing.T) { t.Helper(); helm(t, "1.1.0", "rollout.leases=2") }))
	part(t, "a reboot needs no API server", func(t *testing.T) {
		c.setAPIServer(t, false)
		check(t, r.good.Reboot(t.Context()))
		r.good.until(t, "it has rebooted with cleave", kubeletUsesCleave)
		contains(t, r.good.sh(t, "cleave version; crictl -t 60s -r unix:///run/cleave/cleave.sock version"), "1.1.0", "containerd")
		c.setAPIServer(t, true)
		r.says(t, "/dev/", "good")
		r.good.sh(t, "! journalctl -u cleave-rollout | grep Started")
	})
	part(t, "helm uninstall leaves the nodes", func(t *testing.T) {
		c.do(t, "helm", "uninstall", "cleave", "-n", "cleave")
		r.good.until(t, "the gateway has ended", "! grep -qs '^/cleave.gateway' -a /proc/[0-9]*/cmdline")
		r.good.sh(t, kubeletUsesCleave)
	})
	part(t, "uninstall restores each byte", func(t *testing.T) {
		r.label(t, r.bad)
		helm(t, "1.1.0", "rollout.leases=2,uninstall=true")
		await(t, "good is uninstalled", func() error { return r.logged(t, r.good, "cleave was uninstalled") })
		await(t, "bad has nothing to do", func() error { return r.logged(t, r.bad, "cleave is not on this node") })
		for _, n := range nodes {
			r.unchanged(t, n)
			n.awaitReady(t)
		}
	})
}

func (r rollout) label(t *testing.T, n *node) {
	t.Helper()
	_, err := r.Client.CoreV1().Nodes().Patch(t.Context(), n.Name, types.MergePatchType, []byte(`{"metadata":{"labels":{"cleave":"yes"}}}`), metav1.PatchOptions{})
	check(t, err)
}

// logged returns nil if the container rollout on a node has written a text.
func (r rollout) logged(t *testing.T, n *node, text string) error {
	t.Helper()
	p := r.pod(t, n)
	log, err := r.Client.CoreV1().Pods("cleave").GetLogs(p.Name, &corev1.PodLogOptions{Container: "rollout"}).DoRaw(t.Context())
	if !strings.Contains(string(log), text) {
		return errors.Join(fmt.Errorf("the log has %q, the pod the status %+v", log, p.Status), err)
	}
	return nil
}

// serving returns nil if the gateway of a version is ready on a node.
func (r rollout) serving(t *testing.T, n *node, version string) error {
	t.Helper()
	p := r.pod(t, n)
	if s := p.Status.ContainerStatuses; len(s) == 0 || slices.ContainsFunc(s, func(s corev1.ContainerStatus) bool { return !s.Ready }) || !strings.HasSuffix(p.Spec.Containers[0].Image, version) {
		return r.logged(t, n, "\x00")
	}
	return nil
}

// writer starts a pod with a file of 20 MiB on the good node.
func (r rollout) writer(t *testing.T) {
	t.Helper()
	_, err := r.Client.CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "writer"}, Spec: corev1.PodSpec{
		NodeName: "good", Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		Containers: []corev1.Container{{Name: "app", Image: kubeadm.Busybox, Command: []string{"sh", "-c", "fallocate -l 20M /large-file; sleep 99999"}}},
	}}, metav1.CreateOptions{})
	check(t, err)
}

// fetch gets a page as a program on the node would.
func (n *node) fetch(t *testing.T, url string) (status int, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	check(t, err)
	answer, err := (&http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: n.Net.DialContext, DisableKeepAlives: true}}).Do(request)
	if err != nil {
		return 0, err.Error()
	}
	text, err := io.ReadAll(answer.Body)
	check(t, errors.Join(err, answer.Body.Close()))
	return answer.StatusCode, string(text)
}

func (r rollout) testPlugin(t *testing.T) {
	t.Log(r.says(t, "large-file", "du", "writer"))
	t.Log(r.says(t, "default/writer", "explain", "writer"))
	all := r.do(t, r.plugin)
	t.Log(all)
	contains(t, all, "good", "/dev/", "! bad: cleave does not answer")
	contains(t, r.do(t, r.plugin, "good"), "No disk is short")

	link := r.view(t, r.good)
	withoutToken, _, _ := strings.Cut(link, "?")
	pod := "http://" + r.pod(t, r.good).Status.PodIP
	for url, want := range map[string]string{
		link: "200 default/writer", withoutToken: "403 token", pod + ":9753/metrics": "200 cleave_filesystem_", pod + ":9753/status": "404 ", pod + ":9754/status": "0 refused",
		"http://" + r.good.Address + ":9753/metrics": "0 refused",
	} {
		code, text, _ := strings.Cut(want, " ")
		if status, body := r.good.fetch(t, url); fmt.Sprint(status) != code || !strings.Contains(body, text) {
			t.Errorf("%s: want %s, got %d %.300s", url, want, status, body)
		}
	}
	root := "/proc/$(grep -las '^/cleave.gateway' /proc/[0-9]*/cmdline | cut -d/ -f3)/root"
	if reach := r.good.sh(t, "cd "+root+"; find . -path ./proc -prune -o -path ./sys -prune -o '(' -type s -o -name token ')' -print"); reach != "./run/cleave-view/view.sock" {
		t.Errorf("the gateway has these sockets and tokens:\n%s", reach)
	}

	// A user with no rights, one who may only list pods, and one with the chart's role.
	_, err := r.Client.RbacV1().Roles("cleave").Create(t.Context(), &rbacv1.Role{
		ObjectMeta: metav1.ObjectMeta{Name: "lister"}, Rules: []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"list"}}},
	}, metav1.CreateOptions{})
	check(t, err)
	for _, role := range []string{"lister", "cleave-viewer"} {
		_, err := r.Client.RbacV1().RoleBindings("cleave").Create(t.Context(), &rbacv1.RoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: role}, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: role}, Subjects: []rbacv1.Subject{{Kind: "User", Name: role}},
		}, metav1.CreateOptions{})
		check(t, err)
	}
	r.says(t, "These are the kubelets' figures", "--cleave-namespace", "default")
	r.says(t, "large-file", "--as", "cleave-viewer", "du", "writer", "--node", "good")
	for args, want := range map[string]string{
		"--as stranger":                "you may not list pods in namespace cleave: ask for the role cleave-viewer",
		"--as lister good":             "you may not forward ports of pods in namespace cleave",
		"--as cleave-viewer du writer": "you may not get pods in namespace default: name the pod's node with --node",
		"--as stranger rollout":        "you may not list leases",
		"nowhere":                      `there is no node "nowhere"`,
		"explain gone":                 "has no pod gone",
	} {
		if out, err := r.try(t, append([]string{r.plugin}, strings.Fields(args)...)...); err == nil || !strings.Contains(out, want) {
			t.Errorf("kubectl cleave %s: want a refusal with %q, got %s", args, want, out)
		}
	}
}

func (r rollout) testUpgrade(upgrade func(*testing.T)) func(*testing.T) {
	return func(t *testing.T) {
		// Without the node that fails, which would stop the roll-out again.
		_, err := r.Client.CoreV1().Nodes().Patch(t.Context(), "bad", types.MergePatchType, []byte(`{"metadata":{"labels":{"cleave":null}}}`), metav1.PatchOptions{})
		check(t, err)
		const processes = `systemctl show --value -p MainPID kubelet containerd; grep -las '^sleep.99999' /proc/[0-9]*/cmdline`
		before := r.good.sh(t, processes)
		r.good.sh(t, `touch /run/load-began; systemd-run --quiet --unit load sh -c 'while :; do crictl -t 60s -r unix:///run/cleave/cleave.sock -i unix:///run/cleave/cleave.sock pods >/dev/null && echo answered || echo lost; done >/run/load 2>&1'`)
		upgrade(t)
		await(t, "good is upgraded", func() error { return r.serving(t, r.good, "1.1.0") })
		calls := r.good.sh(t, `systemctl stop load; grep -c answered /run/load
			if grep -B3 lost /run/load || journalctl -u kubelet --since @$(stat -c %Y /run/load-began) | grep 'code = Unavailable'; then false; fi`)
		t.Logf("%s runs of crictl beside the kubelet's calls, none lost", calls)
		check(t, r.logged(t, r.good, "cleave was upgraded"))
		contains(t, r.good.sh(t, "cleave status -o json | grep '\"version\"'"), "1.1.0")
		if now := r.good.sh(t, processes); now != before {
			t.Errorf("the processes of kubelet, containerd and the pod were %q and are %q", before, now)
		}
	}
}
