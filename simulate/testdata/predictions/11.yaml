version: 1
title: A dependency install unpacks small files beside a mail queue
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 150Gi, used: 35Gi, inodes: 3000000, usedInodes: 600000}
images:
  nodejs: {layers: {nodejs: 2Gi}}
  postfix: {layers: {postfix: 1Gi}}
  minio: {layers: {minio: 1Gi}}
pods:
  install:
    namespace: ci
    owner: Job ci/install
    anewAfter: 10s
    volumes:
      data: {}
    containers:
      main:
        image: nodejs
        writes:
        - {to: volume data, from: 4m, bytesPerSecond: 5Mi, inodesPerSecond: 2400}
  postfix:
    namespace: mail
    owner: StatefulSet mail/postfix
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: postfix
        request: 6Gi
        writes:
        - {to: volume data, atOnce: 3Gi, atOnceInodes: 350000}
  minio:
    namespace: storage
    owner: StatefulSet storage/minio
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: minio
        writes:
        - {to: volume data, atOnce: 45Gi, atOnceInodes: 5000}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 15%, nodefs.inodesFree: 5%, imagefs.inodesFree: 5%}
