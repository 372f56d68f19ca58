version: 1
title: A training job with a large image arrives on a small node
lasts: 20m
spareNode: true
filesystems:
  disk: {size: 100Gi, used: 55Gi, inodes: 6553600}
images:
  web: {layers: {web: 2Gi}}
  pg: {layers: {pg: 2Gi}}
  trainer: {layers: {trainer: 45Gi}, onNode: false}
  web-v8: {layers: {web-v8: 2Gi}, unusedFor: 50h}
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
        request: 12Gi
        writes:
        - {to: volume data, atOnce: 8Gi}
  train:
    namespace: ml
    owner: Job ml/train
    anewAfter: 10s
    starts: 3m
    containers:
      main:
        image: trainer
pullBytesPerSecond: 100Mi
