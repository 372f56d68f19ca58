{{- if (.Values.podMonitor).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: cleave
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (include "cleave.labels" . | fromYaml) (.Values.podMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  # The alert CleaveDown looks for the job cleave.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "cleave.selector" . | nindent 6 }}
  podMetricsEndpoints: {{- include "cleave.scrape" .Values.podMonitor.interval | nindent 4 }}
{{- else if .Values.serviceMonitor.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: cleave
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "cleave.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 9753, targetPort: metrics}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: cleave
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (include "cleave.labels" . | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "cleave.selector" . | nindent 6 }}
  endpoints: {{- include "cleave.scrape" .Values.serviceMonitor.interval | nindent 4 }}
{{- end }}
{{- if .Values.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: cleave
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (include "cleave.labels" . | fromYaml) .Values.alerts.labels | toYaml | nindent 4 }}
spec: {{- .Files.Get "alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: cleave-dashboard
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (include "cleave.labels" . | fromYaml) .Values.dashboard.labels | toYaml | nindent 4 }}
data:
  cleave.json: | {{- .Files.Get "dashboard.json" | nindent 4 }}
{{- end }}
