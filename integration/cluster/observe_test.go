package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// observe notes the outcome, from what the API server and the pods themselves have said.
func (p *play) observe(ctx context.Context) error {
	touched, err := p.touchedByCleave(p.writers(), p.bystanders())
	if err != nil {
		return err
	}
	events, err := p.Client.CoreV1().Events(p.writers()).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list events: %w", err)
	}
	p.outcome.events = events.Items
	if p.outcome.pressure, err = p.sawPressure(ctx); err != nil {
		return err
	}
	for _, name := range slices.Compact(slices.Clone(p.testCase.writers)) {
		p.outcome.writers = append(p.outcome.writers, p.observeWriter(name, touched))
	}
	for _, name := range append([]string{"deployment"}, p.bystanderJobs...) {
		p.outcome.bystanders = append(p.outcome.bystanders, p.observeBystander(name, touched))
	}
	return nil
}

// sawPressure says whether the kubelet has seen a threshold met during the play.
func (p *play) sawPressure(ctx context.Context) (bool, error) {
	journal, err := p.node.Run(ctx, "journalctl", "--unit=kubelet", fmt.Sprint("--since=@", p.began.Unix()))
	return strings.Contains(journal, "Eviction manager: attempting to reclaim"), err
}

func (p *play) observeWriter(name string, touched map[types.UID]bool) writerOutcome {
	started := p.started(name)
	_, err := os.Stat(p.mark(name + ".done"))
	w := writerOutcome{name: name, state: p.writerState(name), starts: len(started), done: err == nil}
	if job := p.history.jobOf(p.writers(), name); job != nil {
		w.failures = int(job.Status.Failed)
	}
	for _, seen := range p.history.podsOf(p.writers(), name) {
		o := podOutcome{
			name: seen.Name, uid: seen.UID, state: seen.state(), reason: seen.Status.Reason, disrupted: seen.disrupted(),
			started: slices.Contains(started, string(seen.UID)), filled: slices.Contains(p.evicted, seen.UID),
			byCleave: touched[seen.UID] && seen.ended() && (seen.state() != "Succeeded" || seen.disrupted()),
		}
		if owner := metav1.GetControllerOf(seen); owner != nil {
			o.ownerKind = owner.Kind
		}
		w.pods = append(w.pods, o)
	}
	return w
}

func (p *play) observeBystander(name string, touched map[types.UID]bool) bystanderOutcome {
	pods := p.history.podsOf(p.bystanders(), name)
	b := bystanderOutcome{name: name}
	if len(pods) == 0 {
		b.harm = "it has no pod"
		return b
	}
	first, job := pods[0], p.history.jobOf(p.bystanders(), name)
	unharmed := jobState(job) == "Complete"
	if job == nil {
		unharmed = first.runs() && first.Status.ContainerStatuses[0].RestartCount == 0
	} else if unharmed && name != "job-before" {
		b.took = job.Status.CompletionTime.Sub(job.CreationTimestamp.Time)
	}
	if !unharmed {
		b.harm = strings.TrimSpace(fmt.Sprintf("its pod is %s %s %s", first.state(), first.Status.Reason, first.Status.Message))
		b.byCleave = slices.ContainsFunc(pods, func(p pod) bool { return touched[p.UID] })
	}
	return b
}

// touchedByCleave returns the pods that cleave has evicted, deleted or changed, by the API server's
// audit log.
func (p *play) touchedByCleave(namespaces ...string) (map[types.UID]bool, error) {
	touched := map[types.UID]bool{}
	for _, ns := range namespaces {
		requests, err := p.Requests(ns)
		if err != nil {
			return nil, err
		}
		pods := p.history.podsIn(ns)
		for _, r := range requests {
			// Only a refusal is sure to have done nothing: a request that timed out may have.
			if !strings.HasPrefix(r.UserAgent, "cleave") || r.Response.Code/100 == 4 {
				continue
			}
			// The log has no UIDs, and the pods of a StatefulSet have one name.
			for _, seen := range slices.Backward(pods) {
				if seen.Name == r.Pod.Name && seen.CreationTimestamp.Time.Before(r.Time) {
					touched[seen.UID] = true
					break
				}
			}
		}
	}
	return touched, nil
}

// eventLines has a line for each event of a namespace, oldest first.
func (p *play) eventLines(ctx context.Context, namespace string) (string, error) {
	events, err := p.Client.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", fmt.Errorf("list events: %w", err)
	}
	slices.SortStableFunc(events.Items, func(a, b corev1.Event) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	var text strings.Builder
	for _, e := range events.Items {
		fmt.Fprintln(&text, e.CreationTimestamp.UTC().Format(time.TimeOnly), e.Source.Component, e.InvolvedObject.Kind, e.InvolvedObject.Name, e.Reason, e.Message)
	}
	return text.String(), nil
}

// saveEvidence writes all that is known of the play to the test's artifacts if the test has failed.
func (p *play) saveEvidence(t *testing.T) {
	t.Helper()
	if !t.Failed() || p.node == nil {
		return
	}
	must(t, p.writeEvidence(t.Context(), t.ArtifactDir()))
	t.Log("evidence:", filepath.Join(t.ArtifactDir(), p.name+".txt"))
}

// writeEvidence writes a text with the play's name into a folder, and flight.rec if the node has cleave.
func (p *play) writeEvidence(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var text strings.Builder
	section := func(title, content string, err error) {
		fmt.Fprintf(&text, "== %s\n%s\n", title, content)
		if err != nil {
			fmt.Fprintln(&text, err)
		}
	}
	section("steps", strings.Join(p.steps, "\n"), nil)
	for _, ns := range []string{p.writers(), p.bystanders()} {
		events, err := p.eventLines(ctx, ns)
		section("events in "+ns, events, err)
		requests, err := p.Requests(ns)
		lines := make([]string, len(requests))
		for i, r := range requests {
			lines[i] = fmt.Sprint(r)
		}
		section("requests of nodes in "+ns, strings.Join(lines, "\n"), err)
		for _, seen := range p.history.podsIn(ns) {
			status, err := json.Marshal(seen.Status)
			section(fmt.Sprintf("pod %s %s: %s", seen.Name, seen.UID, seen.state()), string(status), err)
		}
	}
	output, err := p.node.Shell(ctx, "find "+filepath.Join(marksPath, p.name)+" -name '*.log' -exec tail -v -n 30 {} +")
	section("output of the workloads", output, err)
	timeline, err := p.node.Shell(ctx, `df -h /; if command -v cleave; then cleave timeline; cleave status --all; fi
		for c in $(crictl ps -q --name '^cleave$'); do crictl logs $c 2>&1; crictl exec $c /cleave timeline; crictl exec $c /cleave status --all; done`)
	section("node "+p.node.Name, timeline, err)
	journal, err := p.node.Run(ctx, "journalctl", "--output=short-iso-precise", "--unit=cleave*", "--unit=kubelet",
		fmt.Sprint("--since=@", p.began.Unix()), fmt.Sprint("--until=@", p.ended.Unix()+1))
	section("journal", journal, err)
	if err := os.WriteFile(filepath.Join(dir, p.name+".txt"), []byte(text.String()), 0o644); err != nil {
		return err
	}
	inPod, err := filepath.Glob(p.node.Path("/var/lib/kubelet/pods/*/volumes/*/records/flight.rec"))
	if err != nil {
		return err
	}
	records, err := os.ReadFile(append(inPod, p.node.Path("/var/lib/cleave/flight.rec"))[0])
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return errors.Join(err, os.WriteFile(filepath.Join(dir, "flight.rec"), records, 0o644))
}
