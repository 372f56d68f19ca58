apiVersion: v1
kind: ServiceAccount
metadata:
  name: cleave-rollout
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: cleave-rollout
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, create]
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [cleave]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [update]
    # Up to the maximum of rollout.leases: a node may still hold a lease of an earlier, higher value.
    resourceNames:
      {{- range until 100 }}
      - cleave-rollout-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: cleave-rollout
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: cleave-rollout}
subjects:
  - {kind: ServiceAccount, name: cleave-rollout, namespace: {{ .Release.Namespace }}}
---
# To see a node's role and that a node with a lease was deleted, and to check the summary of a kubelet in mode crio, also of one
# that goes back to it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: cleave-rollout-{{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes, nodes/stats]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: cleave-rollout-{{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cleave-rollout-{{ .Release.Namespace }}}
subjects:
  - {kind: ServiceAccount, name: cleave-rollout, namespace: {{ .Release.Namespace }}}
---
# For users of `kubectl cleave`, and bound to none. It shows the names of the largest files of all pods and nodes, and
# reaches the ports of every pod in this namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: cleave-viewer
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [pods, events]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [get, create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list]
