version: 1
title: A cache warms up on a node with a soft threshold
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 200Gi, used: 90Gi, inodes: 13107200}
images:
  web: {layers: {web: 2Gi}}
  cache: {layers: {cache: 2Gi}}
pods:
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 4Gi}
  cache:
    namespace: shop
    owner: ReplicaSet shop/cache
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: cache
        request: 10Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 120Mi, atMost: 60Gi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 15%}
  evictionSoft: {nodefs.available: 30%}
  evictionSoftGracePeriod: {nodefs.available: 3m}
