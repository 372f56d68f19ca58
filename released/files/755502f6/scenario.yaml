version: 1
title: everything
lasts: 1h
pullBytesPerSecond: 1Mi
filesystems:
  root: {size: 1Gi, inodes: 100, used: 1Mi, usedInodes: 7, freesAfter: 5s}
  images: {size: 2Gi, type: xfs}
layout: {nodefs: root, imagefs: images, containerfs: root}
images:
  app: {layers: {base: 1Mi, own: {size: 5, inodes: 6}}, reported: 9, pinned: true, onNode: false, unusedFor: 1h}
pods:
  web:
    count: 1
    namespace: shop
    priority: 7
    static: true
    owner: ReplicaSet web
    anewAfter: 1s
    grace: 1m
    starts: 2s
    podLevelMemory: 3
    volumes:
      data: {kind: emptyDir, sizeLimit: 4}
      host: {kind: hostPath}
    containers:
      app:
        image: app
        request: 0
        limit: 8
        exitsAfter: 3s
        restartsAfter: 0s
        messages: 9
        writes:
        - {to: layer, atOnce: 1, atOnceInodes: 2, bytesPerSecond: 3, inodesPerSecond: 4, from: 1s, until: 1m, atMost: 5, unlinksAfter: 1s}
        - {to: volume data, bytesPerSecond: 1}
host:
  backup: {on: root, writes: {bytesPerSecond: 1}}
faults:
- {kind: missing pod stats, from: 1s, until: 1m, pods: [web]}
- {kind: disk full, from: 2s, on: images}
kubelet:
  evictionHard: {nodefs.available: 10%}
  evictionSoft: {imagefs.available: 20Gi}
  evictionSoftGracePeriod: {imagefs.available: 1m}
  evictionMinimumReclaim: {nodefs.available: 1Gi}
  evictionPressureTransitionPeriod: 1m
  evictionMaxPodGracePeriod: 9
  imageGCHighThresholdPercent: 90
  imageGCLowThresholdPercent: 70
  imageMinimumGCAge: 1s
  imageMaximumGCAge: 1h
  containerLogMaxSize: 1Mi
  containerLogMaxFiles: 3
  readsFrom: cadvisor
cleave:
  lastResort: {nodefs.available: 5%}
  options: {Batch: true}
  logBudget: 6
  ownerPerHour: 2
  perHour: 3
  keep: [app]
  leftovers: true
  roomBeforePull: true
expect:
  cleave:
    evicted: []
    notEvicted: [web]
    evictionsAtLeast: 0
    evictionsAtMost: 1
    pressureAtLeast: 2
    pressureAtMost: 3
    imagesRemoved: [app]
    imagesKept: [app]
    noSpaceAtLeast: {web: 0s}
    noSpaceAtMost: {backup: 1s}
    availableAtLeast: {root: 1}
    heldBackBy: [HoldFire]
  lab:
    layout: split
    deadRemovedAtLeast: 1
    unattributedAtLeast: {root: 2}
    openDeletedAtLeast: {web: 3}
    logsAtMost: {web: 4}
    running: [web]
    says: [Layout]
