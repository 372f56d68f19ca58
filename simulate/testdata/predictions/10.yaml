version: 1
title: A critical storage agent fills its cache among ordinary pods
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 200Gi, used: 70Gi, inodes: 13107200}
images:
  csi: {layers: {csi: 1Gi}}
  wiki: {layers: {wiki: 2Gi}}
  preview: {layers: {preview: 2Gi}}
pods:
  csi:
    namespace: kube-system
    owner: DaemonSet kube-system/csi
    anewAfter: 1s
    priority: 2000001000
    volumes:
      data: {}
    containers:
      main:
        image: csi
        request: 2Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 90Mi, atMost: 66Gi}
  wiki:
    namespace: docs
    owner: ReplicaSet docs/wiki
    anewAfter: 1s
    containers:
      main:
        image: wiki
        request: 6Gi
        writes:
        - {to: layer, atOnce: 3Gi}
  preview:
    namespace: docs
    owner: ReplicaSet docs/preview
    anewAfter: 1s
    priority: -100
    volumes:
      data: {}
    containers:
      main:
        image: preview
        request: 2Gi
        writes:
        - {to: volume data, atOnce: 38Gi}
