// Package workload finds a pod's Deployment or CronJob by names alone, since a node may read neither. It builds for every system.
package workload

import (
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Parent names the Deployment or CronJob that has created a pod's controller; ok is false if none has. A Deployment names its
// ReplicaSets after itself and the hash of the pod template, a CronJob its Jobs after itself and the scheduled time.
func Parent(o *metav1.OwnerReference, templateHash string, podCreated time.Time) (kind, name string, ok bool) {
	switch i := strings.LastIndexByte(o.Name, '-'); {
	case i <= 0:
	case o.APIVersion == "apps/v1" && o.Kind == "ReplicaSet" && o.Name[i+1:] == templateHash:
		return "Deployment", o.Name[:i], true
	case o.APIVersion == "batch/v1" && o.Kind == "Job" && IsSchedule(o.Name[i+1:], podCreated):
		return "CronJob", o.Name[:i], true
	}
	return "", "", false
}

// IsSchedule says whether a text is a time in minutes since 1970 for which a pod may have been
// created: a yearly Job can be a year late.
func IsSchedule(text string, created time.Time) bool {
	const latest = 2 * 366 * 24 * time.Hour
	minutes, err := strconv.ParseInt(text, 10, 32)
	return err == nil && created.Sub(time.Unix(60*minutes, 0)).Abs() < latest
}

// SuffixLength is how many characters the API server adds to the prefix of a generated name.
const SuffixLength = 5

// IsSuffix says whether the API server may have added a text to a prefix. It uses no vowels, so that no word results
// (k8s.io/apimachinery/pkg/util/rand).
func IsSuffix(text string) bool {
	return len(text) == SuffixLength && strings.Trim(text, "bcdfghjklmnpqrstvwxz2456789") == ""
}
