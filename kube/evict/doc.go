// Package evict carries out evictions that were decided elsewhere: with the API server, so that
// disruption budgets apply and the cluster sees them. It imports kube for the type of a pod.
//
// It decides nothing: the engine decides which pod is evicted, how often and when not. It re-checks
// the pod just before acting, names it by its UID in every call, and does nothing if a fact is
// missing.
//
// The pod's restart policy says how it ends:
//
//   - Always: it is deleted through the eviction API.
//   - OnFailure: likewise, after its containers were killed, so that it can't succeed.
//   - Never: it is marked as evicted and its containers are killed. The kubelet reports it as Failed,
//     and it stays, as after the kubelet's own evictions.
//
// Before it kills a container it charges the pod's disruption budget, so that no other node can use
// the same allowance.
package evict
