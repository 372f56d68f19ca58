version: 1
title: An administrator copies an archive onto a node with several old toolchains
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 320Gi, used: 95Gi, inodes: 20971520}
images:
  runner: {layers: {runner: 4Gi}}
  proxy: {layers: {proxy: 1Gi}}
  cuda: {layers: {cuda: 60Gi}, unusedFor: 420h}
  rocm: {layers: {rocm: 48Gi}, unusedFor: 130h}
  llvm: {layers: {llvm: 22Gi}, unusedFor: 14h}
pods:
  runner:
    namespace: ci
    owner: ReplicaSet ci/runner
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: runner
        writes:
        - {to: volume data, atOnce: 14Gi}
  proxy:
    namespace: edge
    owner: DaemonSet edge/proxy
    anewAfter: 1s
    containers:
      main:
        image: proxy
        writes:
        - {to: layer, atOnce: 1Gi}
host:
  rsync:
    on: disk
    writes: {from: 3m, bytesPerSecond: 80Mi, atMost: 52Gi}
