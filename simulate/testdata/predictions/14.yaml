version: 1
title: A renderer writes to its layer on a node with a separate image disk
lasts: 25m
spareNode: true
filesystems:
  root: {size: 100Gi, used: 20Gi, inodes: 6553600}
  images: {size: 200Gi, used: 30Gi, inodes: 13107200}
layout: {nodefs: root, imagefs: images}
images:
  web: {layers: {web: 2Gi}}
  render: {layers: {render: 6Gi}}
  kafka: {layers: {kafka: 2Gi}}
  render-v1: {layers: {render-v1: 14Gi}, unusedFor: 150h}
  render-v2: {layers: {render-v2: 12Gi}, unusedFor: 10h}
pods:
  render:
    namespace: media
    owner: ReplicaSet media/render
    anewAfter: 1s
    containers:
      main:
        image: render
        writes:
        - {to: layer, from: 3m, bytesPerSecond: 150Mi}
  kafka:
    namespace: data
    owner: StatefulSet data/kafka
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: kafka
        writes:
        - {to: volume data, atOnce: 40Gi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 3Gi}
