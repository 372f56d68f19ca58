version: 1
title: A gateway is switched to trace logging
lasts: 20m
spareNode: true
filesystems:
  disk: {size: 60Gi, used: 30Gi, inodes: 3932160}
images:
  envoy: {layers: {envoy: 1Gi}}
  orders: {layers: {orders: 2Gi}}
  orders-prev: {layers: {orders-prev: 2Gi}, unusedFor: 36h}
pods:
  envoy:
    namespace: edge
    owner: ReplicaSet edge/envoy
    anewAfter: 1s
    containers:
      main:
        image: envoy
        writes:
        - {to: log, from: 3m, bytesPerSecond: 20Mi}
  orders:
    namespace: shop
    owner: ReplicaSet shop/orders
    anewAfter: 1s
    containers:
      main:
        image: orders
        request: 4Gi
        writes:
        - {to: layer, atOnce: 2Gi}
        - {to: log, from: 1m, bytesPerSecond: 1Mi}
kubelet:
  containerLogMaxSize: 50Mi
  containerLogMaxFiles: 5
