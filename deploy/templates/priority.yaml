{{- else if not (has .Values.priorityClassName (list "system-node-critical" "system-cluster-critical")) }}
{{- /* Without its class the DaemonSet would delete its pods, and create none. lookup finds nothing without a cluster. */}}
{{- $class := .Values.priorityClassName }}
{{- if or (hasPrefix "system-" $class) (and (lookup "v1" "Namespace" "" "kube-system") (not (lookup "scheduling.k8s.io/v1" "PriorityClass" "" $class))) }}
{{- fail (printf "the cluster has no PriorityClass %s: correct priorityClassName, or create that class first" $class) }}
{{- end }}
{{- end }}
