{{- if not .Values.priorityClassName }}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: cleave-{{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
description: cleave's pods displace no others, and are the last that a kubelet evicts.
# The highest that is not critical. A kubelet would evict pods to admit a critical one, whatever its preemptionPolicy.
value: 1000000000
preemptionPolicy: Never
{{- end }}
