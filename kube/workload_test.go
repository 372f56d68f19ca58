package kube

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestWorkloadOf(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	nightly, long := fmt.Sprint("backup-", now.Unix()/60), strings.Repeat("a", 53)
	for _, tc := range []struct{ name, pod, label, value, want string }{
		{"Deployment", "my-web-7d4b9c8f6d-x2x7k", "pod-template-hash", "7d4b9c8f6d", "Deployment shop/my-web"},
		{"its hash is cut", long + "-7d4bx2x7k", "pod-template-hash", "7d4b9c8f6d", "Deployment shop/" + long},
		{"its name is cut", long + "-longx2x7k", "pod-template-hash", "7d4b9c8f6d", "Deployment shop/" + long + "-long"},
		{"a copy of its pod", "web-debug", "pod-template-hash", "7d4b9c8f6d", ""},
		{"StatefulSet", "db-1-12", "statefulset.kubernetes.io/pod-name", "db-1-12", "StatefulSet shop/db-1"},
		{"a copy of a StatefulSet's pod", "db-copy", "statefulset.kubernetes.io/pod-name", "db-0", ""},
		{"DaemonSet", "agent-x2x7k", "pod-template-generation", "3", "DaemonSet shop/agent"},
		{"CronJob", nightly + "-x2x7k", "batch.kubernetes.io/job-name", nightly, "CronJob shop/backup"},
		{"a numbered Job", "build-17-x2x7k", "job-name", "build-17", "Job shop/build-17"},
		{"no labels", "web-7d4b9c8f6d-x2x7k", "app", "web", ""},
		{"a short name", "a", "pod-template-generation", "1", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if got := WorkloadOf("shop", tc.pod, map[string]string{tc.label: tc.value}, now); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
