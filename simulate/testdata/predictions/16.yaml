version: 1
title: A session store creates many small files
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 200Gi, used: 40Gi, inodes: 2000000, usedInodes: 400000}
images:
  web: {layers: {web: 2Gi}}
  php: {layers: {php: 1Gi}}
  pg: {layers: {pg: 2Gi}}
  php-old: {layers: {php-old: 2Gi}, unusedFor: 90h}
pods:
  sessions:
    namespace: shop
    owner: ReplicaSet shop/sessions
    anewAfter: 1s
    containers:
      main:
        image: php
        writes:
        - {to: layer, from: 3m, inodesPerSecond: 1800, bytesPerSecond: 7Mi}
  pg:
    namespace: db
    owner: StatefulSet db/pg
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: pg
        writes:
        - {to: volume data, atOnce: 30Gi, atOnceInodes: 2000}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 1Gi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 15%, nodefs.inodesFree: 5%, imagefs.inodesFree: 5%}
