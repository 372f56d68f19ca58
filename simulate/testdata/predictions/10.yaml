version: 1
title: A log shipper buffers while its backend is down
lasts: 30m
spareNode: true
filesystems:
  disk: {size: 100Gi, used: 45Gi, inodes: 6553600}
images:
  web: {layers: {web: 2Gi}}
  logs: {layers: {logs: 1Gi}}
  api: {layers: {api: 2Gi}}
  logs-old: {layers: {logs-old: 2Gi}, unusedFor: 200h}
pods:
  logs:
    namespace: infra
    owner: DaemonSet infra/logs
    anewAfter: 1s
    priority: 10000
    volumes:
      data: {}
    containers:
      main:
        image: logs
        request: 1Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 60Mi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 3Gi}
  api:
    namespace: shop
    owner: ReplicaSet shop/api
    anewAfter: 1s
    containers:
      main:
        image: api
        request: 4Gi
        writes:
        - {to: layer, atOnce: 2Gi}
