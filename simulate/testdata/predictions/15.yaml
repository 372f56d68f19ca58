version: 1
title: A scratch volume grows on a small root disk beside an image disk
lasts: 20m
spareNode: true
filesystems:
  root: {size: 50Gi, used: 18Gi, inodes: 3276800}
  images: {size: 300Gi, used: 40Gi, inodes: 19660800}
layout: {nodefs: root, imagefs: images}
images:
  web: {layers: {web: 2Gi}}
  etl: {layers: {etl: 2Gi}}
  search: {layers: {search: 2Gi}}
  spark: {layers: {spark: 30Gi}, unusedFor: 100h}
  etl-old: {layers: {etl-old: 20Gi}, unusedFor: 6h}
pods:
  etl:
    namespace: data
    owner: Job data/etl
    anewAfter: 10s
    volumes:
      data: {}
    containers:
      main:
        image: etl
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 45Mi}
  search:
    namespace: search
    owner: StatefulSet search/search
    anewAfter: 1s
    containers:
      main:
        image: search
        writes:
        - {to: layer, atOnce: 45Gi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 1Gi}
