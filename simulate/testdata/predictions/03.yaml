version: 1
title: A fast tile renderer and a slow audit trail share a disk
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 240Gi, used: 110Gi, inodes: 15728640}
images:
  tiles: {layers: {tiles: 3Gi}}
  audit: {layers: {audit: 1Gi}}
  gateway: {layers: {gateway: 1Gi}}
  tiles-v2: {layers: {tiles-v2: 4Gi}, unusedFor: 110h}
pods:
  tiles:
    namespace: maps
    owner: ReplicaSet maps/tiles
    anewAfter: 1s
    containers:
      main:
        image: tiles
        request: 5Gi
        writes:
        - {to: layer, from: 4m, bytesPerSecond: 130Mi}
  audit:
    namespace: security
    owner: StatefulSet security/audit
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: audit
        writes:
        - {to: volume data, atOnce: 10Gi}
        - {to: volume data, from: 2m, bytesPerSecond: 4Mi}
  gateway:
    namespace: edge
    owner: ReplicaSet edge/gateway
    anewAfter: 1s
    containers:
      main:
        image: gateway
        writes:
        - {to: layer, atOnce: 1Gi}
