package sizing

import (
	"fmt"
	"math"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// LimitRanges and quotas are applied to pods, not to templates: a patch that violates one succeeds, and leaves its workload
// without new pods.

func (c *Cluster) rangesIn(namespace string) (items []corev1.LimitRangeItem) {
	for i := range c.LimitRanges {
		if r := &c.LimitRanges[i]; r.Namespace == namespace {
			items = append(items, r.Spec.Limits...)
		}
	}
	return items
}

// conform gives up headroom for the ranges' maximum, and raises requests for their ratio. before is the pod that was sized.
func (p *nextPod) conform(ranges []corev1.LimitRangeItem, before *nextPod) {
	for _, r := range ranges {
		for _, c := range p.containers() {
			old := amount(before.container(c.Name).Limits.EphemeralStorage)
			if r.Type != corev1.LimitTypeContainer || amount(c.Limits.EphemeralStorage) == old {
				continue
			}
			if most := podusage.StorageOf(r.Max); amount(most) > old && amount(c.Limits.EphemeralStorage) > amount(most) {
				c.Limits.EphemeralStorage = most
			}
			if ratio := podusage.StorageOf(r.MaxLimitRequestRatio); amount(ratio) > 0 {
				raise(&c.Requests, int64(math.Ceil(float64(amount(c.Limits.EphemeralStorage))/ratio.AsApproximateFloat64())))
			}
		}
	}
}

// refusedBy says why a LimitRange would refuse the pod; empty if none would.
func (p *nextPod) refusedBy(ranges []corev1.LimitRangeItem) string {
	created := p.unscheduled()
	for _, r := range ranges {
		if why := violation(r, created.request(), created.Limit()); why != "" && r.Type == corev1.LimitTypePod {
			return "a LimitRange allows a pod " + why
		}
		for _, c := range p.containers() {
			if why := violation(r, amount(c.Requests.EphemeralStorage), c.Limits.EphemeralStorage); why != "" && r.Type == corev1.LimitTypeContainer {
				return "a LimitRange allows a container " + why
			}
		}
	}
	return ""
}

func violation(r corev1.LimitRangeItem, request int64, limit *resource.Quantity) string {
	switch least, most, ratio := podusage.StorageOf(r.Min), podusage.StorageOf(r.Max), podusage.StorageOf(r.MaxLimitRequestRatio); {
	case request < amount(least):
		return "no less than " + least.String()
	case most != nil && (limit == nil || max(request, amount(limit)) > amount(most)):
		return "a limit of at most " + most.String()
	case ratio != nil && (limit == nil || float64(amount(limit)) > ratio.AsApproximateFloat64()*float64(request)):
		return fmt.Sprintf("a limit of at most %g times its request", ratio.AsApproximateFloat64())
	}
	return ""
}

// quotaUse is what counts towards the quotas of a namespace.
type quotaUse struct{ requests, limits int64 }

// overQuota says which quota has no room for a workload's sized pods, and returns what they and the earlier patches add. A
// quota with scopes is taken to cover them.
func (c *Cluster) overQuota(w *workload, sized *nextPod, earlier quotaUse) (why string, added quotaUse) {
	// All is multiplied as floats and bounded: replicas can be any number.
	total := func(bytes int64) int64 { return int64(min(float64(bytes)*float64(w.replicas()), float64(most))) }
	own, last := quotaUse{total(sized.request()), total(amount(sized.Limit()))}, quotaUse{}
	for _, p := range w.running() {
		last = quotaUse{RequestOf(p), amount(new(p.Storage()).Limit())}
		own.requests, own.limits = own.requests-last.requests, own.limits-last.limits
	}
	added = quotaUse{earlier.requests + own.requests, earlier.limits + own.limits}
	if !w.surges() {
		last = quotaUse{}
	}
	for i := range c.Quotas {
		q := &c.Quotas[i]
		for _, name := range []corev1.ResourceName{corev1.ResourceEphemeralStorage, corev1.ResourceRequestsEphemeralStorage, corev1.ResourceLimitsEphemeralStorage} {
			need := added.requests + last.requests
			if name == corev1.ResourceLimitsEphemeralStorage {
				need = added.limits + last.limits
			}
			if hard, ok := q.Spec.Hard[name]; ok && q.Namespace == w.namespace && need > 0 && bytesOf(q.Status.Used[name])+need > bytesOf(hard) {
				return fmt.Sprintf("the quota %s allows %s of %s, and would need %s", termtext.Name(q.Name), &hard, name, size(bytesOf(q.Status.Used[name])+need)), earlier
			}
		}
	}
	return "", added
}
