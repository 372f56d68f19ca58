package kube

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func decodePod(t *testing.T, meta, spec string) *Pod {
	t.Helper()
	text := fmt.Sprintf(`{"metadata":{"name":"p","namespace":"n","uid":"u","creationTimestamp":"2026-03-01T12:00:03Z"%s},"spec":{%s}}`, meta, spec)
	p, err := decode(t, SourceAPIServer, text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestControllers(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, version, kind, owner, hash string
		want                             string
		free                             bool
	}{
		{"of a Deployment", "apps/v1", "ReplicaSet", "my-web-5d4f", "5d4f", "ReplicaSet my-web-5d4f, Deployment my-web", true},
		{"of a ReplicaSet alone", "apps/v1", "ReplicaSet", "my-web", "", "ReplicaSet my-web", true},
		{"of another group's ReplicaSet", "example.org/v1", "ReplicaSet", "web-5d4f", "5d4f", "ReplicaSet web-5d4f", false},
		{"of a ReplicationController", "v1", "ReplicationController", "web", "", "ReplicationController web", true},
		{"of a CronJob", "batch/v1", "Job", "backup-29539440", "", "Job backup-29539440, CronJob backup", false},
		{"of a CronJob that is a year late", "batch/v1", "Job", "backup-29013840", "", "Job backup-29013840, CronJob backup", false},
		{"of a Job that is named by a date", "batch/v1", "Job", "backup-20260301", "", "Job backup-20260301", false},
		{"of a StatefulSet", "apps/v1", "StatefulSet", "db", "", "StatefulSet db", true},
		{"a mirror pod", "v1", "Node", "node-1", "", "", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			p := decodePod(t, fmt.Sprintf(`,"labels":{"pod-template-hash":%q},"ownerReferences":[{"apiVersion":%q,"kind":%q,"name":%q,"uid":"o","controller":true}]`, tc.hash, tc.version, tc.kind, tc.owner), "")
			var names []string
			for _, c := range p.Controllers {
				names = append(names, c.Kind+" "+c.Name)
			}
			if got := strings.Join(names, ", "); got != tc.want || p.ReplacedForFree() != tc.free {
				t.Errorf("%q, replaced for free: %t; want %q, %t", got, p.ReplacedForFree(), tc.want, tc.free)
			}
		})
	}
}

// A pod counts as Never only if it fails when its containers are killed.
func TestRestartPolicy(t *testing.T) {
	t.Parallel()
	for spec, want := range map[string]corev1.RestartPolicy{
		`"restartPolicy":"Always","containers":[{}]`:                                                 corev1.RestartPolicyAlways,
		`"restartPolicy":"Never","containers":[{}]`:                                                  corev1.RestartPolicyNever,
		`"restartPolicy":"Never","containers":[{}],"initContainers":[{"restartPolicy":"Always"}]`:    corev1.RestartPolicyNever,
		`"restartPolicy":"Never","containers":[{}],"initContainers":[{"restartPolicy":"OnFailure"}]`: corev1.RestartPolicyOnFailure,
		`"restartPolicy":"Never","containers":[{"restartPolicy":"Always"}]`:                          corev1.RestartPolicyOnFailure,
		`"restartPolicy":"Never","containers":[{"restartPolicy":"Never","restartPolicyRules":[{}]}]`: corev1.RestartPolicyOnFailure,

		`"restartPolicy":"Never","initContainers":[{"restartPolicy":"Always","restartPolicyRules":[{"action":"RestartAllContainers","exitCodes":{"operator":"NotIn","values":[0]}}]}]`: corev1.RestartPolicyOnFailure,
		`"restartPolicy":"Never","initContainers":[{"restartPolicy":"Always","restartPolicyRules":[{"action":"RestartAllContainers","exitCodes":{"operator":"In","values":[137]}}]}]`:  corev1.RestartPolicyOnFailure,
		`"restartPolicy":"Never","initContainers":[{"restartPolicy":"Always","restartPolicyRules":[{"action":"RestartAllContainers","exitCodes":{"operator":"In","values":[88]}}]}]`:   corev1.RestartPolicyNever,
		`"restartPolicy":"Never","initContainers":[{"restartPolicy":"Always","restartPolicyRules":[{"action":"Restart","exitCodes":{"operator":"NotIn","values":[0]}}]}]`:              corev1.RestartPolicyNever,
		`"restartPolicy":"Always","containers":[{"restartPolicy":"Never"},{"restartPolicy":"OnFailure"}]`:                                                                              corev1.RestartPolicyOnFailure,
		`"restartPolicy":"Always","containers":[{"restartPolicy":"Never"},{}]`:                                                                                                         corev1.RestartPolicyAlways,
		`"restartPolicy":"Always","containers":[{"restartPolicy":"Never","restartPolicyRules":[{"action":"Restart","exitCodes":{"operator":"In","values":[0]}}]}]`:                     corev1.RestartPolicyAlways,
	} {
		if got := decodePod(t, "", spec).RestartPolicy; got != want {
			t.Errorf("%s: %q, want %q", spec, got, want)
		}
	}
}

func TestSeriesOf(t *testing.T) {
	t.Parallel()
	for job, want := range map[string]string{"backup-29539440": "CronJob n/backup", "backup-7": "Jobs n/backup-*", "backup-now": "", "backup": "", "": ""} {
		if got, scheduled := SeriesOf("n", job, time.Unix(60*29539440, 0)); got != want || scheduled != strings.HasPrefix(want, "CronJob") {
			t.Errorf("%q: %q, scheduled: %t; want %q", job, got, scheduled, want)
		}
	}
}

func TestPinned(t *testing.T) {
	t.Parallel()
	const (
		owner    = `,"ownerReferences":[{"kind":%q,"controller":true}]`
		template = `,"managedFields":[{"fieldsV1":{"f:metadata":{"f:generateName":{}},"f:spec":{%q:{}}}}]`
	)
	term := func(key, operator, values string) string {
		return fmt.Sprintf(`{"matchExpressions":[{"key":%q,"operator":%q,"values":[%s]}]}`, key, operator, values)
	}
	affinity := func(terms ...string) string {
		return `"affinity":{"nodeAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":{"nodeSelectorTerms":[` + strings.Join(terms, ",") + `]}}}`
	}
	here := term(corev1.LabelHostname, "In", `"a"`)
	for _, tc := range []struct {
		name, meta, spec string
		want             bool
	}{
		{"of a DaemonSet", fmt.Sprintf(owner, "DaemonSet"), "", true},
		{"of a ReplicaSet", fmt.Sprintf(owner, "ReplicaSet"), "", false},
		{"nodeName from the template", fmt.Sprintf(template, "f:nodeName"), `"nodeName":"a"`, true},
		{"nodeName from the scheduler", fmt.Sprintf(template, "f:containers"), `"nodeName":"a"`, false},
		{"a selector of the hostname", "", `"nodeSelector":{"kubernetes.io/hostname":"a"}`, true},
		{"a selector of a zone", "", `"nodeSelector":{"zone":"a"}`, false},
		{"affinity to the hostname", "", affinity(here), true},
		{"affinity to the name", "", affinity(`{"matchFields":[{"key":"metadata.name","operator":"In","values":["a"]}]}`), true},
		{"or to a zone", "", affinity(here, term("zone", "In", `"a"`)), false},
		{"or to another node", "", affinity(here, term(corev1.LabelHostname, "In", `"b"`)), false},
		{"to two nodes", "", affinity(term(corev1.LabelHostname, "In", `"a","b"`)), false},
		{"to all but one", "", affinity(term(corev1.LabelHostname, "NotIn", `"b"`)), false},
	} {
		if got := decodePod(t, tc.meta, tc.spec).Pinned; got != tc.want {
			t.Errorf("%s: %t, want %t", tc.name, got, tc.want)
		}
	}
}
