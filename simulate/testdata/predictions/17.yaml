version: 1
title: A weekday on a large shop node
lasts: 20m
spareNode: true
filesystems:
  disk: {size: 500Gi, used: 120Gi, inodes: 32768000}
images:
  web: {layers: {web: 2Gi}}
  pg: {layers: {pg: 2Gi}}
  logs: {layers: {logs: 1Gi}}
  builder: {layers: {builder: 5Gi}}
  web-v5: {layers: {web-v5: 8Gi}, unusedFor: 400h}
  web-v6: {layers: {web-v6: 8Gi}, unusedFor: 30h}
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
    volumes:
      data: {}
    containers:
      main:
        image: pg
        request: 80Gi
        writes:
        - {to: volume data, atOnce: 50Gi}
  logs:
    namespace: infra
    owner: DaemonSet infra/logs
    anewAfter: 1s
    containers:
      main:
        image: logs
        writes:
        - {to: log, from: 3m, bytesPerSecond: 1Mi}
  build:
    namespace: ci
    owner: Job ci/build
    anewAfter: 10s
    volumes:
      data: {}
    containers:
      main:
        image: builder
        writes:
        - {to: volume data, from: 4m, bytesPerSecond: 100Mi, atMost: 35Gi}
  shell:
    containers:
      main:
        image: web
