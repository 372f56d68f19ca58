version: 1
title: Core dumps pile up on a host that has run many builds
lasts: 20m
spareNode: true
filesystems:
  disk: {size: 150Gi, used: 45Gi, inodes: 9830400}
images:
  web: {layers: {web: 2Gi}}
  builder: {layers: {builder: 3Gi}}
  jdk: {layers: {jdk: 20Gi}, unusedFor: 500h}
  node: {layers: {node: 16Gi}, unusedFor: 60h}
  android: {layers: {android: 24Gi}, unusedFor: 3h}
pods:
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 2Gi}
  build:
    namespace: ci
    owner: Job ci/build
    anewAfter: 10s
    volumes:
      data: {}
    containers:
      main:
        image: builder
        request: 10Gi
        writes:
        - {to: volume data, atOnce: 5Gi}
host:
  coredumps:
    on: disk
    writes: {from: 5m, bytesPerSecond: 90Mi, atMost: 28Gi}
