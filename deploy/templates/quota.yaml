{{- if ne .Release.Namespace "kube-system" }}
# GKE admits critical pods only in a namespace that has a quota for them. This one limits nothing.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: cleave-critical-pods
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions:
      # A class that the DaemonSet may have, and that of the pod which `kubectl cleave` starts under DiskPressure.
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}
{{- end }}
