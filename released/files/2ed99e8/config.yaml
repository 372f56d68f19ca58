version: 1
mode: cri
runtime:
    endpoint: unix:///tmp/cleave-lab/b018cb13/ctd/c.sock
    namespace: k8s.io
listen:
    endpoint: unix:///tmp/cleave-lab/b018cb13/cleave/cleave.sock
control:
    endpoint: unix:///tmp/cleave-lab/b018cb13/cleave/control.sock
crio:
    nriEndpoint: unix:///tmp/cleave-lab/b018cb13/ctd/nri.sock
    kubeletTokenFile: ""
reclaim:
    enabled: true
    evict: true
    evictBy: kubernetes
    keepLogs: true
    kubeconfig: ""
    leftovers: true
images:
    keep: ['*/ml/model']
    roomBeforePull: true
kube:
    admission: false
    conditions: false
    events: false
    taint: false
stateDir: /tmp/cleave-lab/b018cb13/cleave/state
filesystems:
    nodefs: /tmp/cleave-lab/b018cb13/containers/fs/kubelet
    logs: /tmp/cleave-lab/b018cb13/containers/fs/pods
    imagefs: ""
    containerfs: ""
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
    imageRoot: /tmp/cleave-lab/b018cb13/images/fs/layers
    containerRoot: /tmp/cleave-lab/b018cb13/containers/fs/writable
    database: /tmp/cleave-lab/b018cb13/cleave/db/metadata.db
    endpoint: unix:///tmp/cleave-lab/b018cb13/cleave/s.sock
    statusEndpoint: unix:///tmp/cleave-lab/b018cb13/cleave/t.sock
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
