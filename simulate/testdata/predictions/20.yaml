version: 1
title: A snapshot on the host and a converter write to different disks
lasts: 30m
spareNode: true
filesystems:
  root: {size: 80Gi, used: 26Gi, inodes: 5242880}
  images: {size: 160Gi, used: 30Gi, inodes: 10485760}
layout: {nodefs: root, imagefs: images}
images:
  convert: {layers: {convert: 4Gi}}
  rabbitmq: {layers: {rabbitmq: 1Gi}}
  intranet: {layers: {intranet: 2Gi}}
  convert-v5: {layers: {convert-v5: 6Gi}, unusedFor: 140h}
pods:
  convert:
    namespace: docs
    owner: ReplicaSet docs/convert
    anewAfter: 1s
    priority: 1000
    containers:
      main:
        image: convert
        request: 8Gi
        writes:
        - {to: layer, from: 6m, bytesPerSecond: 120Mi}
  rabbitmq:
    namespace: data
    owner: StatefulSet data/rabbitmq
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: rabbitmq
        request: 12Gi
        writes:
        - {to: volume data, atOnce: 8Gi}
  intranet:
    namespace: office
    owner: ReplicaSet office/intranet
    anewAfter: 1s
    containers:
      main:
        image: intranet
        writes:
        - {to: layer, atOnce: 4Gi}
host:
  snapshot:
    on: root
    writes: {from: 3m, bytesPerSecond: 40Mi, atMost: 20Gi}
