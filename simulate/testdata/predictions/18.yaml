version: 1
title: A rollout on a small node with a steady queue
lasts: 15m
spareNode: true
filesystems:
  disk: {size: 60Gi, used: 26Gi, inodes: 3932160}
images:
  web: {layers: {web: 2Gi}}
  queue: {layers: {queue: 1Gi}}
  web-next: {layers: {web-next: 3Gi}, onNode: false}
  web-prev: {layers: {web-prev: 2Gi}, unusedFor: 26h}
pods:
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 1Gi}
  queue:
    namespace: data
    owner: StatefulSet data/queue
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: queue
        request: 8Gi
        writes:
        - {to: volume data, atOnce: 5Gi}
  web-next:
    namespace: shop
    owner: ReplicaSet shop/web-next
    anewAfter: 1s
    starts: 5m
    containers:
      main:
        image: web-next
pullBytesPerSecond: 40Mi
