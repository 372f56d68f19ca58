version: 1
title: A report job runs on a node that has seen many releases
lasts: 20m
spareNode: true
filesystems:
  disk: {size: 200Gi, used: 70Gi, inodes: 13107200}
images:
  web: {layers: {web: 2Gi}}
  report: {layers: {report: 2Gi}}
  web-v1: {layers: {web-v1: 24Gi}, unusedFor: 240h}
  web-v2: {layers: {web-v2: 22Gi}, unusedFor: 72h}
  web-v3: {layers: {web-v3: 20Gi}, unusedFor: 5h}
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
  report:
    namespace: finance
    owner: Job finance/report
    anewAfter: 10s
    containers:
      main:
        image: report
        writes:
        - {to: layer, from: 3m, bytesPerSecond: 70Mi, atMost: 44Gi}
