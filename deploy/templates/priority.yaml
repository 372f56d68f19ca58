{{- if or (not .Values.priorityClassName) (eq .Values.priorityClassName (print "cleave-" .Release.Namespace)) }}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: cleave-{{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
description: cleave's pods displace no others, and are the last that a kubelet evicts.
# The highest that is not critical. A kubelet would evict pods to admit a critical one, whatever its preemptionPolicy.
value: 1000000000
preemptionPolicy: Never
{{- else if not (has .Values.priorityClassName (list "system-node-critical" "system-cluster-critical")) }}
{{- /* Without its class the DaemonSet would delete its pods, and create none. lookup finds nothing without a cluster. */}}
{{- $class := .Values.priorityClassName }}
{{- if or (hasPrefix "system-" $class) (and (lookup "v1" "Namespace" "" "kube-system") (not (lookup "scheduling.k8s.io/v1" "PriorityClass" "" $class))) }}
{{- fail (printf "the cluster has no PriorityClass %s: correct priorityClassName, or create that class first" $class) }}
{{- end }}
{{- end }}
