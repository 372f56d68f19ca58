version: 1
title: A compaction runs under a soft threshold with a long grace period
lasts: 25m
filesystems:
  disk: {size: 200Gi, used: 95Gi, inodes: 13107200}
images:
  tsdb: {layers: {tsdb: 2Gi}}
  alerts: {layers: {alerts: 1Gi}}
pods:
  tsdb:
    namespace: monitoring
    owner: StatefulSet monitoring/tsdb
    anewAfter: 1s
    priority: 1000
    volumes:
      data: {}
    containers:
      main:
        image: tsdb
        request: 30Gi
        writes:
        - {to: volume data, atOnce: 20Gi}
  alerts:
    namespace: monitoring
    owner: ReplicaSet monitoring/alerts
    anewAfter: 1s
    containers:
      main:
        image: alerts
        writes:
        - {to: layer, atOnce: 2Gi}
  compact:
    namespace: monitoring
    owner: Job monitoring/compact
    anewAfter: 10s
    containers:
      main:
        image: tsdb
        request: 5Gi
        exitsAfter: 9m
        writes:
        - {to: layer, from: 3m, bytesPerSecond: 150Mi, atMost: 40Gi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 15%}
  evictionSoft: {nodefs.available: 25%}
  evictionSoftGracePeriod: {nodefs.available: 10m}
