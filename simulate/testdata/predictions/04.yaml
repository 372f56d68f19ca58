version: 1
title: An uploader spools to a directory of the host
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 100Gi, used: 45Gi, inodes: 6553600}
images:
  web: {layers: {web: 2Gi}}
  uploader: {layers: {uploader: 1Gi}}
  redis: {layers: {redis: 1Gi}}
pods:
  uploader:
    namespace: media
    owner: ReplicaSet media/uploader
    anewAfter: 1s
    volumes:
      data: {kind: hostPath}
    containers:
      main:
        image: uploader
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 50Mi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 3Gi}
  redis:
    namespace: db
    owner: StatefulSet db/redis
    anewAfter: 1s
    containers:
      main:
        image: redis
        request: 5Gi
        writes:
        - {to: layer, atOnce: 2Gi}
