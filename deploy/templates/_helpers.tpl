{{/* Names are fixed, because `kubectl cleave` and the nodes look for them: one release in a namespace. */}}
{{- define "cleave.selector" -}}
app.kubernetes.io/name: cleave
{{- end }}

{{- define "cleave.labels" -}}
{{ include "cleave.selector" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "cleave.image" -}}
{{- $repository := required "set image.repository to where you have pushed cleave's image" .Values.image.repository -}}
{{- if .Values.image.digest -}}
{{ $repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion | replace "+" "_" }}
{{- end -}}
{{- end }}

{{/* Empty without the proxy. The values of an older release, with --reuse-values, lack the key. */}}
{{- define "cleave.proxy" -}}
{{ if ne (toString .Values.proxy) "false" }}true{{ end }}
{{- end }}

{{/* The node's /etc/cleave/config.yaml. */}}
{{- define "cleave.config" -}}
{{- $v := .Values -}}
{{- if and (include "cleave.proxy" .) (semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version) -}}
{{- fail (printf "the proxy needs Kubernetes 1.34 or newer, and this is %s: set proxy=false" .Capabilities.KubeVersion.Version) -}}
{{- end -}}
{{- if and $v.evict (not $v.reclaim) }}{{ fail "evict needs reclaim: set both" }}{{ end -}}
{{- if and $v.redirect (eq $v.mode "crio") }}{{ fail "mode crio changes the kubelet's endpoint, and redirect keeps it: choose one" }}{{ end -}}
{{- $config := dict "version" 1 "mode" $v.mode "reclaim" (dict "enabled" $v.reclaim "evict" $v.evict) -}}
{{- if $v.storageCondition }}{{ $_ := set $config "kube" (dict "storageCondition" true) }}{{ end -}}
{{- /* The values of an older release, with --reuse-values, lack the key. */ -}}
{{- $disks := $v.disks | default dict -}}
{{- $roots := $v.roots -}}
{{- if or $disks.images $disks.containers -}}
{{- range $kind, $root := $v.roots }}{{ if and $root (ne $root (get $disks $kind)) }}{{ fail (printf "disks takes the place of roots: unset roots.%s, or give disks.%s the same folder" $kind $kind) }}{{ end }}{{ end -}}
{{- $roots = ternary dict $disks (eq (toString $disks.images) (toString $disks.containers)) -}}
{{- end -}}
{{- $limited := or $v.limits.fromPods (ne (toString $v.limits.writableLayer) "0") -}}
{{- if not (include "cleave.proxy" .) -}}
{{- $needProxy := dict "disks" (or $disks.images $disks.containers) "roots" (or $v.roots.images $v.roots.containers) "redirect" $v.redirect "mode=crio" (eq $v.mode "crio") "limits" $limited "config.snapshotter" $v.config.snapshotter "config.limits" $v.config.limits -}}
{{- range $name, $set := $needProxy }}{{ if $set }}{{ fail (printf "the value %s needs the proxy: unset it, or set proxy=true" $name) }}{{ end }}{{ end -}}
{{- if $v.uninstall }}{{ fail "proxy=false already takes the proxy off the nodes, and `helm uninstall` removes the rest: unset uninstall" }}{{ end -}}
{{- end -}}
{{- if or $roots.images $roots.containers -}}
{{- $images := $roots.images | default "/var/lib/cleave-images" -}}
{{- $containers := $roots.containers | default "/var/lib/cleave-containers" -}}
{{- $_ := set $config "snapshotter" (dict "imageRoot" $images "containerRoot" $containers "projectQuota" $limited) -}}
{{- $_ := set $config "limits" $v.limits -}}
{{- else if $limited }}{{ fail "limits need images and writable layers apart: set disks.images or disks.containers" }}{{ end -}}
{{- if hasKey $v.config "mode" }}{{ fail "set mode, not config.mode" }}{{ end -}}
{{ mergeOverwrite $config (deepCopy $v.config) | toYaml }}
{{- end }}

{{/* A quantity in whole mebibytes; 0 for none. */}}
{{- define "cleave.mebibytes" -}}
{{- $text := toString (. | default 0) -}}
{{- if not (regexMatch "^\\+?[0-9.]+([mkMGTPE]|[KMGTPE]i|[eE]\\+?[0-9]+)?$" $text) }}{{ fail (printf "%s is no amount of memory or storage: write it as 512Mi or 1G" $text) }}{{ end -}}
{{- $unit := regexFind "[kKMGTPE]i?$" $text -}}
{{- $bytes := trimSuffix $unit $text | float64 -}}
{{- range until (get (dict "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6) (trunc 1 $unit | upper) | int) -}}
{{- $bytes = mulf $bytes (ternary 1024 1000 (hasSuffix "i" $unit)) -}}
{{- end -}}
{{ divf $bytes 1048576 | ceil | int }}
{{- end }}

{{/*
The resources of a container, from a dict with what the values give and the mebibytes of memory and storage that it needs. With
exact, a higher request in the values does not count. The kubelet evicts pods that use more than they request first. It would apply
one container's limit of storage to the whole pod, so there is none.
*/}}
{{- define "cleave.resources" -}}
{{- $r := deepCopy (.given | default dict) -}}
{{- $requests := $r.requests | default dict -}}
{{- $limits := omit ($r.limits | default dict) "ephemeral-storage" -}}
{{- $memory := .exact | default (printf "%dMi" (max .memory (include "cleave.mebibytes" $requests.memory) (include "cleave.mebibytes" $limits.memory))) -}}
{{- $_ := set $requests "ephemeral-storage" (printf "%dMi" (max .storage (include "cleave.mebibytes" (get $requests "ephemeral-storage")))) -}}
{{ merge (dict "requests" (set $requests "memory" $memory) "limits" (set $limits "memory" $memory)) (omit $r "requests" "limits") | toYaml }}
{{- end }}

{{/* An affinity, without virtual nodes: these run no pod of a DaemonSet, and would stall its roll-out. */}}
{{- define "cleave.affinity" -}}
{{- $real := list (dict "key" "eks.amazonaws.com/compute-type" "operator" "NotIn" "values" (list "fargate")) (dict "key" "type" "operator" "NotIn" "values" (list "virtual-kubelet")) -}}
{{- $affinity := deepCopy (. | default dict) -}}
{{- $node := $affinity.nodeAffinity | default dict -}}
{{- $terms := ($node.requiredDuringSchedulingIgnoredDuringExecution).nodeSelectorTerms -}}
{{- range $terms -}}
{{- /* A node has to match one term, and an empty term matches none. */ -}}
{{- if or .matchExpressions .matchFields }}{{ $_ := set . "matchExpressions" (concat (.matchExpressions | default list) $real) }}{{ end -}}
{{- end -}}
{{- $_ := set $node "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" ($terms | default (list (dict "matchExpressions" $real)))) -}}
{{ set $affinity "nodeAffinity" $node | toYaml }}
{{- end }}

{{/* What a PodMonitor and a ServiceMonitor scrape, at an interval. */}}
{{- define "cleave.scrape" -}}
- port: metrics
  interval: {{ . | default "30s" }}
  # The labels namespace, pod and container name what is measured, not the gateway.
  honorLabels: true
  relabelings:
    - {sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: instance, action: replace}
    - {regex: namespace|pod|container, action: labeldrop}
{{- end }}

{{/* Without the proxy these are for uninstalling it. */}}
{{- define "cleave.rolloutArgs" -}}
- --node=$(NODE)
- --namespace={{ .Release.Namespace }}
- --pod=$(POD)
- --pod-uid=$(POD_UID)
- --leases={{ .Values.rollout.leases }}
- --config=/config/config.yaml
- --state=/state/node.json
- {{ printf "--attempt=%v" .Values.rollout.attempt | quote }}
{{- if .Values.uninstall }}
- --uninstall
{{- end }}
{{- if .Values.rollout.replacePods }}
- --replace-pods
{{- end }}
{{- end }}

{{- define "cleave.rolloutEnv" -}}
- name: NODE
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
- name: POD
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: POD_UID
  valueFrom: {fieldRef: {fieldPath: metadata.uid}}
{{- end }}

{{- define "cleave.restricted" -}}
{{ if include "cleave.proxy" . -}}
runAsUser: 0
{{- else -}}
# With hostPID it could signal all processes of its user. The group opens the daemon's socket.
runAsUser: 9753
runAsGroup: 0
{{- end }}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
seccompProfile: {type: RuntimeDefault}
# With SELinux, only this type may use a socket of the node.
seLinuxOptions: {type: spc_t}
{{- end }}
