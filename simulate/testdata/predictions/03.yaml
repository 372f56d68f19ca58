version: 1
title: A build fills its workspace next to a database
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 200Gi, used: 70Gi, inodes: 13107200}
images:
  pg: {layers: {pg: 2Gi}}
  builder: {layers: {builder: 4Gi}}
  web: {layers: {web: 2Gi}}
  builder-old: {layers: {builder-old: 5Gi}, unusedFor: 48h}
pods:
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
        request: 40Gi
        writes:
        - {to: volume data, atOnce: 30Gi}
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
        - {to: volume data, from: 4m, bytesPerSecond: 110Mi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 1Gi}
