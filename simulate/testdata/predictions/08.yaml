version: 1
title: A backup on the host writes to the disk of the node
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 250Gi, used: 100Gi, inodes: 16384000}
images:
  web: {layers: {web: 2Gi}}
  pg: {layers: {pg: 2Gi}}
  logs: {layers: {logs: 1Gi}}
  web-v4: {layers: {web-v4: 6Gi}, unusedFor: 120h}
  debug-tools: {layers: {debug-tools: 4Gi}, unusedFor: 12h}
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
  pg:
    namespace: db
    owner: StatefulSet db/pg
    anewAfter: 1s
    priority: 1000
    volumes:
      data: {}
    containers:
      main:
        image: pg
        request: 20Gi
        writes:
        - {to: volume data, atOnce: 12Gi}
  logs:
    namespace: infra
    owner: DaemonSet infra/logs
    anewAfter: 1s
    containers:
      main:
        image: logs
        writes:
        - {to: layer, atOnce: 1Gi}
host:
  backup:
    on: disk
    writes: {from: 4m, bytesPerSecond: 140Mi, atMost: 112Gi}
