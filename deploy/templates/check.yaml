{{- /*
The schema can't know all rules of the configuration, and `helm --wait` may take a DaemonSet of crashing pods for ready. So a hook
has cleave read the configuration first. It runs only where the values can have made a new, invalid one. lookup finds nothing
without a cluster, so `helm template` and the tools that apply its output get no hook.
*/ -}}
{{- $v := .Values -}}
{{- $config := include "cleave.config" . -}}
{{- if and (ne (toString $v.checkConfig) "false") (not $v.uninstall) (or $v.config (fromYaml $config).snapshotter) -}}
{{- $running := dig "data" "config.yaml" "" (lookup "v1" "ConfigMap" .Release.Namespace "cleave") -}}
{{- if and (ne (trim $running) (trim $config)) (lookup "v1" "Namespace" "" "kube-system") }}
# Without a class of its own the Job's pod could preempt others.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: cleave.check.{{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
value: 0
preemptionPolicy: Never
---
apiVersion: batch/v1
kind: Job
metadata:
  name: cleave-check-config
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 180
  # For its log, which an older Helm does not print.
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels: {app.kubernetes.io/name: cleave-check-config}
      annotations:
        config.yaml: {{ $config | quote }}
        # A sidecar of Istio or Linkerd would keep the Job from ending.
        sidecar.istio.io/inject: "false"
        linkerd.io/inject: disabled
    spec:
      priorityClassName: cleave.check.{{ .Release.Namespace }}
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- if eq $v.image.pullPolicy "Never" }}
      # Other nodes may lack the image.
      nodeSelector: {{- toYaml $v.nodeSelector | nindent 8 }}
      affinity: {{- include "cleave.affinity" $v.affinity | nindent 8 }}
      {{- else }}
      nodeSelector: {kubernetes.io/os: linux}
      affinity: {{- include "cleave.affinity" dict | nindent 8 }}
      {{- end }}
      # Not all taints: the scheduler would choose nodes that are down or short of space.
      tolerations:
        - {key: node-role.kubernetes.io/control-plane, operator: Exists}
        - {key: CriticalAddonsOnly, operator: Exists}
        # The roll-out that this upgrade withdraws may have cordoned the only node that it can run on.
        - {key: node.kubernetes.io/unschedulable, operator: Exists}
        {{- range $v.tolerations }}
        {{- if .key }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      imagePullSecrets: {{- toYaml $v.imagePullSecrets | nindent 8 }}
      containers:
        - name: check
          image: {{ include "cleave.image" . | quote }}
          imagePullPolicy: {{ $v.image.pullPolicy }}
          args: [config, --config=/config/config.yaml]
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- include "cleave.resources" (dict "given" $v.resources "memory" 64 "storage" 1) | nindent 12 }}
          securityContext:
            runAsUser: 9753
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
      volumes:
        - name: config
          downwardAPI:
            items:
              - {path: config.yaml, fieldRef: {fieldPath: "metadata.annotations['config.yaml']"}}
{{- end }}
{{- end }}
