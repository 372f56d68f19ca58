version: 1
title: An API server writes debug dumps without end
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 100Gi, used: 40Gi, inodes: 6553600}
images:
  web: {layers: {web: 2Gi}}
  api: {layers: {api: 2Gi}}
  api-v7: {layers: {api-v7: 4Gi}, unusedFor: 96h}
  migrate: {layers: {migrate: 3Gi}, unusedFor: 8h}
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
  api:
    namespace: shop
    owner: ReplicaSet shop/api
    anewAfter: 1s
    containers:
      main:
        image: api
        writes:
        - {to: layer, from: 3m, bytesPerSecond: 60Mi}
  worker:
    namespace: shop
    owner: ReplicaSet shop/worker
    anewAfter: 1s
    containers:
      main:
        image: api
        request: 2Gi
        writes:
        - {to: layer, atOnce: 1Gi}
