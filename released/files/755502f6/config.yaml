version: 1
mode: cri
runtime:
    endpoint: unix:///run/containerd/containerd.sock
    namespace: k8s.io
listen:
    endpoint: unix:///run/cleave/cleave.sock
control:
    endpoint: unix:///run/cleave/control.sock
crio:
    nriEndpoint: unix:///var/run/nri/nri.sock
    kubeletTokenFile: ""
    correctEvictions: true
reclaim:
    enabled: true
    evict: true
    evictBy: kubernetes
    stopPulls: false
    spareHostPathWriters: true
    keepLogs: true
    kubeconfig: ""
    leftovers: true
    hostFiles:
        - pattern: /var/log/*.gz
          minAge: 24h0m0s
images:
    keep: ['*/ml/model']
    roomBeforePull: true
kube:
    admission: false
    conditions: false
    events: false
    taint: false
    taintStyle: soft
stateDir: /var/lib/cleave
filesystems:
    nodefs: /mnt/containers/kubelet
    logs: /mnt/containers/pods
    imagefs: ""
    containerfs: ""
    minAvailablePercent: 7
    minInodesFreePercent: 3
measure:
    period: 1s
    maxCorePercent: 100
memory:
    limit: 128Mi
log:
    level: info
    format: json
metrics:
    address: ""
limits:
    writableLayer: 0
    fromPods: false
snapshotter:
    imageRoot: /mnt/images/layers
    containerRoot: /mnt/containers/writable
    database: /var/lib/cleave/snapshotter/metadata.db
    endpoint: unix:///run/cleave/snapshotter.sock
    statusEndpoint: unix:///run/cleave/snapshotter-status.sock
    requireMountpoints: false
    namespaces: [k8s.io]
    remapIDs: true
    parallelUnpack: true
    syncOnCommit: false
    mountOptions: []
    projectQuota: false
    usageMaxAge: 1s
    deletionsPerSecond: 20000
    cleanupMaxPercent: 10
