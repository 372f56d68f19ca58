// Package cluster judges cleave on a cluster that kubeadm made, with Kubernetes' own controllers and scheduler. The nodes are
// machines of lab/nspawn. Most suites play the same workloads on a node with cleave and on one without, and compare what the API
// server shows. Its audit log says who ended a pod. The command in up makes such a cluster for use by hand.
//
// The suites need the host to themselves. On a busy one an eviction outlasts the kubelet's wait, and the plain pool of
// test-cluster-pools never closes, which fails a run. A failed run prints the paths of its events, journals and records.
// CLEAVE_TEST_BINARY names another build of cleave. With AGAIN, the suites of apps and of the wait keep their cluster, and play
// each pattern of cases that is written to that FIFO.
//
// # What fails a run
//
// test-cluster (verdict_test.go): cleave ends a bystander or a pod that has not started, but for one of a ReplicaSet
// after each eviction; an evicted Job loses more than one attempt or counts as done; or the pod or its controller is not told why.
//
// test-cluster-writers: with cleave one of eight bystanders is evicted, is restarted or has a write fail; or a pod that writes
// is not stopped.
//
// test-cluster-apps (trialjudge_test.go): cleave acts although the plain node meets no threshold; it ends or holds a workload
// other than the cause; or such a workload is harmed only with cleave. Without the proxy, the kubelet's evictions count only if
// cleave has ended or held a pod too. Each case removes all that it wrote, so no growth carries over.
//
// test-cluster-wait: cleave's metrics show no wait, a pass of the kubelet takes more than 17 s, or a bystander is harmed.
//
// test-cluster-random (package random): a workload that the promise covers is worse with cleave than on the plain node, and again
// when its scenario is repeated.
// Each scenario runs for 90 s, on disks of 4 GiB, and a second plain node shows the noise. cleave restarts without its
// history after the old data is written. With 40 scenarios or more, bystanders may lose at most half as many pods as on the plain node.
//
// test-cluster-pools: a pool without a spare node is closed for longer than the plain one, or more pods of another team end or wait.
//
// test-cluster-evicted (evictedcounts_test.go): a rule or a role is wrong, an evicted pod has no account, the history decides
// fewer than three in four, or an owner learns of a pod in another namespace.
//
// test-cluster-requests: a patched pod is evicted, or a workload needs a second patch.
//
// test-broken: a new pod can't start or write, and the verdict, its JSON, doctor or the plugin does not say so; or the cause, the
// node's condition or the remedy is not what the entry in knownWays says. The nodes can't unmount their disks, so a reset by the
// host stands in for a printed reboot.
//
// test-two-disks: an event does more harm with cleave than with a plain mount, or a move loses a container or an image.
//
// test-soak (soakchecks_test.go, soakleaks_test.go): a pod loses data, cleave ends a pod, something is left over, or memory,
// descriptors or state files grow. A kill may only fail a container's start, and a handover may do no harm.
package cluster
