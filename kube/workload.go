package kube

import (
	"cmp"
	"strings"
	"time"
)

// The API server generates a name from a prefix, which it cuts to maxPrefix characters, and randomLength random ones.
const maxPrefix, randomLength = 58, 5

// WorkloadOf names what outlasts a pod's versions and runs, such as "Deployment shop/web", from what the container runtime
// knows of the pod. It is empty unless one of Kubernetes' own controllers has named and labelled the pod. The name of a
// Deployment or DaemonSet has only as many characters as fit in its pods' names.
func WorkloadOf(namespace, pod string, labels map[string]string, created time.Time) string {
	named := func(kind, name string) string { return kind + " " + namespace + "/" + name }
	prefix := pod[:max(0, len(pod)-randomLength)]
	job, hash := cmp.Or(labels["batch.kubernetes.io/job-name"], labels["job-name"]), labels["pod-template-hash"]
	switch {
	case job != "":
		if cronJob, scheduled := SeriesOf(namespace, job, created); scheduled {
			return cronJob
		}
		return named("Job", job)
	case labels["statefulset.kubernetes.io/pod-name"] == pod && strings.Contains(pod, "-"):
		return named("StatefulSet", pod[:strings.LastIndexByte(pod, '-')])
	case hash != "":
		if name, ok := cutGenerated(prefix, "-"+hash+"-"); ok {
			return named("Deployment", name)
		}
	case labels["pod-template-generation"] != "":
		if name, ok := cutGenerated(prefix, "-"); ok {
			return named("DaemonSet", name)
		}
	}
	return ""
}

// cutGenerated removes a suffix from the prefix of a generated name, or as much of it as the API server has left.
func cutGenerated(prefix, suffix string) (string, bool) {
	for len(prefix) == maxPrefix && !strings.HasSuffix(prefix, suffix) {
		suffix = suffix[:len(suffix)-1]
	}
	return strings.CutSuffix(prefix, suffix)
}
