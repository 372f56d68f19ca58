# What cleave may do at the API server, when it has a service account. Each rule is one thing that cleave does; without it that
# thing is missing, `cleave doctor` says so, and everything else goes on. docs/kube.md has the variant without a
# service account: cleave then uses the node's own identity, which may do all of this but set taints.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: cleave
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: cleave
rules:
  # Requests, limits and priorities of pods. Roles know no field selectors, so this allows more than cleave asks for, which is
  # always spec.nodeName=<its node>. "list" is for API servers that do not answer lists by way of a watch (before 1.34).
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # A last look at a pod just before it is evicted, and whether it is gone. Without it nothing is evicted.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
  # Evictions. The API server asks the pod's disruption budgets.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  # Hard evictions that a budget refuses three times. Leave it out, and set the option for it, where budgets are to hold whatever
  # happens to the node; the kubelet's own evictions ask none.
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
  # The reason Evicted and the condition DisruptionTarget of evicted pods. Without it pods with restartPolicy Never are deleted.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  # Events on pods, on their controllers and on the node; "patch" counts those that happen again.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # What the node publishes, for `cleave allocatable`, its taints, and the label or annotation that pauses cleave.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  # A condition of the node for each filesystem, and DiskPressure while an evicted pod's replacement is scheduled.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  # The taint that keeps new pods from a node with a full disk. Leave it out if that option is not wanted: a role can't say "its own
  # node only", so this is the most that the account can do to other nodes.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: cleave
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: cleave
subjects:
  - kind: ServiceAccount
    name: cleave
    namespace: kube-system
