version: 1
title: A cron script on the host leaves lock files behind
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 100Gi, used: 30Gi, inodes: 1500000, usedInodes: 500000}
images:
  cms: {layers: {cms: 2Gi}}
  varnish: {layers: {varnish: 1Gi}}
pods:
  cms:
    namespace: site
    owner: ReplicaSet site/cms
    anewAfter: 1s
    containers:
      main:
        image: cms
        writes:
        - {to: layer, atOnce: 2Gi, atOnceInodes: 15000}
  varnish:
    namespace: site
    owner: ReplicaSet site/varnish
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: varnish
        request: 20Gi
        writes:
        - {to: volume data, atOnce: 12Gi, atOnceInodes: 200}
host:
  cron:
    on: disk
    writes: {from: 3m, inodesPerSecond: 1200, until: 16m}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 15%, nodefs.inodesFree: 5%, imagefs.inodesFree: 5%}
