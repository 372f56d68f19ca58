version: 1
title: A simulation suite is scheduled on a laboratory node with a pinned image
lasts: 25m
filesystems:
  disk: {size: 150Gi, used: 58Gi, inodes: 9830400}
images:
  lims: {layers: {lims: 2Gi}}
  share: {layers: {share: 1Gi}}
  recovery: {layers: {recovery: 24Gi}, unusedFor: 900h, pinned: true}
  lims-prev: {layers: {lims-prev: 4Gi}, unusedFor: 75h}
  solver: {layers: {solver: 72Gi}, onNode: false}
pods:
  lims:
    namespace: lab
    owner: ReplicaSet lab/lims
    anewAfter: 1s
    containers:
      main:
        image: lims
        request: 4Gi
        writes:
        - {to: layer, atOnce: 2Gi}
  share:
    namespace: lab
    owner: StatefulSet lab/share
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: share
        writes:
        - {to: volume data, atOnce: 10Gi}
  solver:
    namespace: lab
    owner: Job lab/solver
    anewAfter: 10s
    starts: 4m
    containers:
      main:
        image: solver
pullBytesPerSecond: 130Mi
