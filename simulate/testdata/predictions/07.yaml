version: 1
title: An export writes a large temporary file and ends
lasts: 15m
spareNode: true
filesystems:
  disk: {size: 100Gi, used: 55Gi, inodes: 6553600}
images:
  web: {layers: {web: 2Gi}}
  export: {layers: {export: 2Gi}}
  export-old: {layers: {export-old: 2Gi}, unusedFor: 30h}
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
  export:
    namespace: finance
    owner: Job finance/export
    anewAfter: 10s
    containers:
      main:
        image: export
        exitsAfter: 7m
        writes:
        - {to: layer, from: 4m, bytesPerSecond: 200Mi, atMost: 32Gi}
