package kubectl

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// TestFolderNamesStayOneWord: whatever a folder is called, its command is kept whole, and no part of it becomes the plugin's.
func TestFolderNamesStayOneWord(t *testing.T) {
	t.Parallel()
	for _, folder := range []string{"/var/log", "/a    cleave du b", "/it's    cleave du '    x", "/a\n    b", `/a\    cleave du b`} {
		du := "cleave du " + shell.Quote(folder)
		got := olderFromAfar(t, new(Cluster), chartPod("rollout"), lookPrefix+du+gateway.CommandGap+"cleave du web -n shop"+gateway.CommandGap+"cleave images")
		want := lookPrefix + "kubectl cleave du web -n shop\n       on the node: " + du + gateway.CommandGap + "cleave images"
		if got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}

// TestFixWorksFromHere: above all, a command that deletes must reach the cluster that was asked.
func TestFixWorksFromHere(t *testing.T) {
	t.Parallel()
	c := Cluster{KubectlFlags: []string{"--context", "my prod"}, PluginFlags: []string{"--debug-namespace", "ops"}}
	verdict := func(command string) string {
		step := strings.TrimSpace(command + "    # frees 1.0Gi: the pod's    # logs")
		const other = "       cleave prune    # no step\n"
		return "WHO    x\n" + other + "FIX    " + step + "\n       " + step + "\nGREW   x\n" + strings.TrimSuffix(other, "\n")
	}
	for command, want := range map[string]string{
		"":                                       "",
		"cleave prune":                           "kubectl cleave prune n1 --context 'my prod' --debug-namespace ops",
		"cleave prune --yes --include host-logs": "kubectl cleave prune n1 --yes --include host-logs --context 'my prod' --debug-namespace ops",
		"kubectl delete pod web -n shop":         "kubectl --context 'my prod' delete pod web -n shop",
		"growpart /dev/a 1 && resize2fs /dev/a1": "on the node: growpart /dev/a 1 && resize2fs /dev/a1",
		`cleave du '/it'\''s    # a'`:            `on the node: cleave du '/it'\''s    # a'`,
	} {
		if got := olderFromAfar(t, &c, chartPod("rollout"), verdict(command)); got != verdict(want) {
			t.Errorf("got\n%s\nwant\n%s", got, verdict(want))
		}
	}
}

func chartPod(command string) corev1.Pod {
	return corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ops", Name: "cleave-x"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "cleave", Args: []string{command}}}},
	}
}

func TestCommandsForANodeWithoutTheProgram(t *testing.T) {
	t.Parallel()
	c := Cluster{KubectlFlags: []string{"--context", "prod"}}
	for command, want := range map[string]string{
		"cleave du '/a b' --inodes": "kubectl --context prod exec -n ops cleave-x -c cleave -- /cleave on-node du '/a b' --inodes",
		"cleave images":             "kubectl --context prod exec -n ops cleave-x -c cleave -- /cleave on-node images",
		"cleave top":                "kubectl --context prod exec -it -n ops cleave-x -c cleave -- /cleave top",
		"cleave du web -n shop":     "kubectl cleave du web -n shop --context prod",
		"cleave prune --yes":        "kubectl cleave prune n1 --yes --context prod",
		"lsof +L1":                  "on the node: lsof +L1",
	} {
		if got := olderFromAfar(t, &c, chartPod("serve-pod"), lookPrefix+command); got != lookPrefix+want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// olderFromAfar is what the plugin prints for the text of an older cleave, without the last newline.
func olderFromAfar(t *testing.T, c *Cluster, from corev1.Pod, text string) string {
	t.Helper()
	var out strings.Builder
	if err := c.advice(from).Report(reportIn(text + "\n")).WriteText(&out); err != nil {
		t.Fatal(err)
	}
	return strings.TrimSuffix(out.String(), "\n")
}

// Only the commands of a report are rewritten, and no text that looks like one.
func TestReportFromAfar(t *testing.T) {
	t.Parallel()
	const rest = "FIX    cleave prune --yes    # the name of a folder\n"
	got := new(Cluster).advice(chartPod("rollout")).Report(gateway.Report{Rest: rest, Verdict: []gateway.Line{{Label: "FIX", Commands: []string{"cleave prune"}, Text: "# asks"}}})
	if got.Rest != rest || len(got.Verdict) != 1 || got.Verdict[0].String() != "FIX    kubectl cleave prune n1    # asks" {
		t.Errorf("%+v", got)
	}
}

func TestFlagsInSentences(t *testing.T) {
	t.Parallel()
	a := gateway.Advice{KubectlFlags: []string{"--as", "u"}, PluginFlags: []string{"--image", "i"}}
	for text, want := range map[string]string{
		"see `kubectl\n  cleave on-node\n  n1\n  -- plan`": "see `kubectl\n  cleave on-node\n  n1 --as u --image i\n  -- plan`",
		"`kubectl cleave` or `kubectl get pv`":             "`kubectl cleave --as u --image i` or `kubectl --as u get pv`",
	} {
		if got := a.RepeatIn(text); got != want || a.RepeatIn(got) != want {
			t.Errorf("got %q, and then %q; want %q", got, a.RepeatIn(got), want)
		}
	}
}
