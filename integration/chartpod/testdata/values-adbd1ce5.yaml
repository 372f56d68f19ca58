image:
  repository: ""
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
proxy: true
mode: cri
redirect: false
roots:
  images: ""
  containers: ""
reclaim: false
evict: false
limits:
  writableLayer: 0
  fromPods: false
containerd:
  path: ""
  config: ""
config: {}
rollout:
  leases: 1
  attempt: 1
  replacePods: false
  maxUnavailable: 100%
uninstall: false
nodeSelector:
  kubernetes.io/os: linux
affinity: {}
tolerations:
  - operator: Exists
resources:
  requests: {cpu: 5m, memory: 32Mi}
  limits: {memory: 128Mi}
daemonMemoryLimit: 1Gi
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
alerts:
  enabled: false
  labels: {}
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
