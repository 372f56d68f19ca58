version: 1
title: A consumer logs stack traces on a node that retains large logs
lasts: 25m
spareNode: true
filesystems:
  root: {size: 60Gi, used: 24Gi, inodes: 3932160}
  images: {size: 200Gi, used: 40Gi, inodes: 13107200}
layout: {nodefs: root, imagefs: images}
images:
  consumer: {layers: {consumer: 2Gi}}
  solr: {layers: {solr: 2Gi}}
  solr-8: {layers: {solr-8: 25Gi}, unusedFor: 260h}
pods:
  consumer:
    namespace: data
    owner: ReplicaSet data/consumer
    anewAfter: 1s
    containers:
      main:
        image: consumer
        request: 1Gi
        writes:
        - {to: log, from: 3m, bytesPerSecond: 40Mi}
  solr:
    namespace: search
    owner: StatefulSet search/solr
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: solr
        writes:
        - {to: layer, atOnce: 35Gi}
        - {to: volume data, atOnce: 3Gi}
kubelet:
  containerLogMaxSize: 10Gi
  containerLogMaxFiles: 10
