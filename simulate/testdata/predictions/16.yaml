version: 1
title: A feature store loads a snapshot on a node with a soft threshold and earlier releases
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 300Gi, used: 80Gi, inodes: 19660800}
images:
  features: {layers: {features: 3Gi}}
  ranker: {layers: {ranker: 4Gi}}
  ranker-v1: {layers: {ranker-v1: 48Gi}, unusedFor: 330h}
  ranker-v2: {layers: {ranker-v2: 36Gi}, unusedFor: 28h}
pods:
  features:
    namespace: ml
    owner: StatefulSet ml/features
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: features
        request: 30Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 90Mi, atMost: 64Gi}
  ranker:
    namespace: ml
    owner: ReplicaSet ml/ranker
    anewAfter: 1s
    containers:
      main:
        image: ranker
        writes:
        - {to: layer, atOnce: 5Gi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 15%}
  evictionSoft: {nodefs.available: 28%}
  evictionSoftGracePeriod: {nodefs.available: 2m}
