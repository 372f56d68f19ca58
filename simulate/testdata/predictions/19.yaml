version: 1
title: A database restores within its request beside pods without requests
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 400Gi, used: 140Gi, inodes: 26214400}
images:
  pg: {layers: {pg: 2Gi}}
  web: {layers: {web: 2Gi}}
  cache: {layers: {cache: 2Gi}}
pods:
  pg:
    namespace: db
    owner: StatefulSet db/pg
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: pg
        request: 200Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 220Mi, atMost: 160Gi}
  cache:
    namespace: shop
    owner: ReplicaSet shop/cache
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: cache
        writes:
        - {to: volume data, atOnce: 60Gi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 2Gi}
  shell:
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 1Gi}
