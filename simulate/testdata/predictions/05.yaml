version: 1
title: An important ingester grows among pods of lower priority
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 200Gi, used: 80Gi, inodes: 13107200}
images:
  ingest: {layers: {ingest: 2Gi}}
  web: {layers: {web: 2Gi}}
  batch: {layers: {batch: 2Gi}}
pods:
  ingest:
    namespace: data
    owner: StatefulSet data/ingest
    anewAfter: 1s
    priority: 100000
    volumes:
      data: {}
    containers:
      main:
        image: ingest
        request: 10Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 110Mi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    priority: 1000
    containers:
      main:
        image: web
        request: 5Gi
        writes:
        - {to: layer, atOnce: 2Gi}
  thumbnails:
    namespace: media
    owner: ReplicaSet media/thumbnails
    anewAfter: 1s
    priority: 0
    containers:
      main:
        image: batch
        writes:
        - {to: layer, atOnce: 4Gi}
  backfill:
    namespace: data
    owner: Job data/backfill
    anewAfter: 10s
    priority: -10
    containers:
      main:
        image: batch
        request: 1Gi
        writes:
        - {to: layer, atOnce: 6Gi}
