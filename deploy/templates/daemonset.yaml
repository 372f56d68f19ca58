{{- $proxy := include "cleave.proxy" . -}}
{{- $config := include "cleave.config" . | fromYaml -}}
{{- $writes := and $config.reclaim.enabled (ne $config.mode "observe") -}}
{{- $requests := dict "requests" (.Values.resources).requests -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: cleave
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
data:
  config.yaml: | {{- include "cleave.config" . | nindent 4 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: cleave
  namespace: {{ .Release.Namespace }}
  labels: {{- include "cleave.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "cleave.selector" . | nindent 6 }}
  # A kubelet that restarts, as in an install, calls each pod ready until it has probed it again.
  minReadySeconds: 20
  updateStrategy:
    rollingUpdate:
      maxUnavailable: {{ .Values.rollout.maxUnavailable | default "100%" }}
  template:
    metadata:
      labels: {{- include "cleave.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: {{ if $proxy }}rollout{{ else }}cleave{{ end }}
        cleave-cri.github.io/config: {{ include "cleave.config" . | sha256sum }}
    spec:
      priorityClassName: {{ .Values.priorityClassName | default (print "cleave-" .Release.Namespace) | quote }}
      serviceAccountName: cleave-rollout
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 5
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      affinity: {{- include "cleave.affinity" .Values.affinity | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 8 }}
      {{- if not $proxy }}
      hostPID: true
      {{- end }}
      containers:
        {{- if $proxy }}
        # It has no capability, but the socket of the node's systemd makes it root there.
        - name: rollout
          image: {{ include "cleave.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - rollout
            {{- include "cleave.rolloutArgs" . | nindent 12 }}
            - --
            - --mode={{ .Values.mode }}
            {{- if .Values.redirect }}
            - --redirect
            {{- end }}
            {{- $disks := .Values.disks | default dict }}
            {{- with $disks.images }}
            - {{ printf "--images=%s" . | quote }}
            {{- end }}
            {{- with $disks.containers }}
            - {{ printf "--containers=%s" . | quote }}
            {{- end }}
            {{- if and (or .Values.roots.images .Values.roots.containers) (not (or $disks.images $disks.containers)) }}
            - --snapshotter=split
            {{- end }}
            {{- with .Values.containerd.path }}
            - {{ printf "--containerd=%s" . | quote }}
            {{- end }}
            {{- with .Values.containerd.config }}
            - {{ printf "--containerd-config=%s" . | quote }}
            {{- end }}
          env: {{- include "cleave.rolloutEnv" . | nindent 12 }}
            # `kubectl exec POD -- /cleave plan` runs the node's cleave.
            - {name: CLEAVE_FORWARD_TO_NODE, value: "true"}
          terminationMessagePolicy: FallbackToLogsOnError
          # It has the program in memory while it copies that to the node.
          resources: {{- include "cleave.resources" (dict "given" $requests "memory" 128 "storage" 16) | nindent 12 }}
          securityContext: {{- include "cleave.restricted" . | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: rollout, mountPath: /var/lib/cleave/rollout}
            - {name: systemd, mountPath: /run/systemd, readOnly: true}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: view, mountPath: /run/cleave-view, readOnly: true}
            - {name: state, mountPath: /state}
        {{- else }}
        # The daemon. Its capabilities and the runtime's socket make it root on the node.
        - name: cleave
          image: {{ include "cleave.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve-pod
            {{- include "cleave.rolloutArgs" . | nindent 12 }}
          env: {{- include "cleave.rolloutEnv" . | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- $heap := include "cleave.mebibytes" (dig "limit" "128Mi" ($config.memory | default dict)) | int }}
          {{- /* With --reuse-values these two are the defaults of an older chart, which did not request that memory. */}}
          {{- $older := and (eq (toString .Values.daemonMemoryLimit) "1Gi") (eq (toString ($requests.requests).memory) "32Mi") }}
          {{- /* Below Go's soft limit the kernel would kill the daemon before it collects its garbage. */}}
          {{- $tooLow := and (gt $heap 0) (lt (include "cleave.mebibytes" .Values.daemonMemoryLimit | int) (add $heap 64)) }}
          # Memory for Go's soft limit and the kernel's caches; storage for the state files and the log.
          resources: {{- include "cleave.resources" (dict "given" $requests "memory" (ternary 1024 (add $heap 64) (eq $heap 0)) "exact" (ternary "" .Values.daemonMemoryLimit (or $older $tooLow)) "storage" 96) | nindent 12 }}
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [SYS_CHROOT, DAC_READ_SEARCH, SYS_PTRACE, SYS_ADMIN, LEASE{{ if $writes }}, DAC_OVERRIDE, FOWNER{{ end }}]
            appArmorProfile: {type: Unconfined}
            seccompProfile: {type: Unconfined}
            seLinuxOptions: {type: spc_t}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            # With this propagation it keeps no volume from being unmounted.
            - {name: host, mountPath: /host, mountPropagation: HostToContainer, readOnly: {{ not $writes }}}
            - {name: records, mountPath: /var/lib/cleave}
            - {name: sockets, mountPath: /run/cleave}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: view, mountPath: /run/cleave-view}
            - {name: state, mountPath: /state}
        {{- end }}
        # Of the node it reaches one socket, which only reads. It has no token.
        - name: gateway
          image: {{ include "cleave.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [gateway, --state=/state/node.json]
          ports:
            - {name: metrics, containerPort: 9753}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            timeoutSeconds: 5
          resources: {{- include "cleave.resources" (dict "given" .Values.resources "memory" 64 "storage" 4) | nindent 12 }}
          securityContext: {{- include "cleave.restricted" . | nindent 12 }}
          volumeMounts:
            - {name: view, mountPath: /run/cleave-view, readOnly: true}
            - {name: state, mountPath: /state, readOnly: true}
      volumes:
        - name: state
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: config
          configMap: {name: cleave}
        {{- if $proxy }}
        - name: rollout
          hostPath: {path: /var/lib/cleave/rollout, type: DirectoryOrCreate}
        - name: systemd
          hostPath: {path: /run/systemd, type: DirectoryOrCreate}
        - name: view
          hostPath: {path: /run/cleave-view, type: DirectoryOrCreate}
        {{- else }}
        - name: host
          hostPath: {path: /, type: Directory}
        - name: records
          emptyDir: {}
        - name: sockets
          emptyDir: {medium: Memory}
        - name: view
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        {{- end }}
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap: {name: kube-root-ca.crt}
