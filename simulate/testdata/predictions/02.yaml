version: 1
title: A crawler saves every page on the only node of a cluster
lasts: 25m
filesystems:
  disk: {size: 120Gi, used: 52Gi, inodes: 7864320}
images:
  crawler: {layers: {crawler: 2Gi}}
  portal: {layers: {portal: 2Gi}}
  mysql: {layers: {mysql: 1Gi}}
  chromium: {layers: {chromium: 3Gi}, unusedFor: 70h}
pods:
  crawler:
    namespace: search
    owner: ReplicaSet search/crawler
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: crawler
        request: 2Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 55Mi}
  portal:
    namespace: site
    owner: ReplicaSet site/portal
    anewAfter: 1s
    containers:
      main:
        image: portal
        writes:
        - {to: layer, atOnce: 3Gi}
  mysql:
    namespace: site
    owner: StatefulSet site/mysql
    anewAfter: 1s
    priority: 1000
    volumes:
      data: {}
    containers:
      main:
        image: mysql
        request: 15Gi
        writes:
        - {to: volume data, atOnce: 9Gi}
