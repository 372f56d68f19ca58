version: 1
title: A security agent on every node records packet captures
lasts: 30m
filesystems:
  disk: {size: 140Gi, used: 62Gi, inodes: 9175040}
images:
  sensor: {layers: {sensor: 2Gi}}
  cni: {layers: {cni: 1Gi}}
  checkout: {layers: {checkout: 2Gi}}
  sensor-prev: {layers: {sensor-prev: 3Gi}, unusedFor: 60h}
pods:
  sensor:
    namespace: security
    owner: DaemonSet security/sensor
    anewAfter: 1s
    containers:
      main:
        image: sensor
        request: 2Gi
        writes:
        - {to: layer, from: 5m, bytesPerSecond: 65Mi}
  cni:
    namespace: kube-system
    owner: DaemonSet kube-system/cni
    anewAfter: 1s
    priority: 2000001000
    containers:
      main:
        image: cni
        writes:
        - {to: layer, atOnce: 1Gi}
  checkout:
    namespace: shop
    owner: ReplicaSet shop/checkout
    anewAfter: 1s
    priority: 1000
    containers:
      main:
        image: checkout
        writes:
        - {to: layer, atOnce: 5Gi}
