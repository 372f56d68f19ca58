{{- range until (int .Values.rollout.leases) }}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: cleave-rollout-{{ . }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "cleave.labels" $ | nindent 4 }}
    cleave-cri.github.io/rollout: "true"
{{- end }}
