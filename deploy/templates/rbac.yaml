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
    verbs: [list]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [update]
    resourceNames:
      {{- range until (int .Values.rollout.leases) }}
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
# For users of `kubectl cleave`, and bound to none. It shows the names of all pods' files.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: cleave-viewer
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [get, create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list]
