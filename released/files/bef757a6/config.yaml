version: 1
mode: cri
runtime:
    endpoint: unix:///tmp/cleave-lab/6cfb1a49/ctd/c.sock
    namespace: k8s.io
listen:
    endpoint: unix:///tmp/cleave-lab/6cfb1a49/cleave/cleave.sock
control:
    endpoint: unix:///tmp/cleave-lab/6cfb1a49/cleave/control.sock
crio:
    nriEndpoint: unix:///tmp/cleave-lab/6cfb1a49/ctd/nri.sock
    kubeletTokenFile: ""
reclaim:
    enabled: true
    evict: true
    evictBy: kubernetes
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
stateDir: /tmp/cleave-lab/6cfb1a49/cleave/state
filesystems:
    nodefs: /tmp/cleave-lab/6cfb1a49/containers/fs/kubelet
    logs: /tmp/cleave-lab/6cfb1a49/containers/fs/pods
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
    imageRoot: /tmp/cleave-lab/6cfb1a49/images/fs/layers
    containerRoot: /tmp/cleave-lab/6cfb1a49/containers/fs/writable
    database: /tmp/cleave-lab/6cfb1a49/cleave/db/metadata.db
    endpoint: unix:///tmp/cleave-lab/6cfb1a49/cleave/s.sock
    statusEndpoint: unix:///tmp/cleave-lab/6cfb1a49/cleave/t.sock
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
