version: 1
title: An idle notebook holds old data while a service slowly grows
lasts: 30m
spareNode: true
filesystems:
  disk: {size: 200Gi, used: 50Gi, inodes: 13107200}
images:
  jupyter: {layers: {jupyter: 4Gi}}
  web: {layers: {web: 2Gi}}
  search: {layers: {search: 2Gi}}
pods:
  notebook:
    volumes:
      data: {}
    containers:
      main:
        image: jupyter
        writes:
        - {to: volume data, atOnce: 95Gi}
  search:
    namespace: shop
    owner: ReplicaSet shop/search
    anewAfter: 1s
    containers:
      main:
        image: search
        writes:
        - {to: layer, from: 3m, bytesPerSecond: 25Mi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 1Gi}
