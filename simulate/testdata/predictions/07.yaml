version: 1
title: A camera recorder keeps footage in a directory of the host
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 250Gi, used: 105Gi, inodes: 16384000}
images:
  recorder: {layers: {recorder: 2Gi}}
  detector: {layers: {detector: 5Gi}}
  console: {layers: {console: 1Gi}}
  detector-v1: {layers: {detector-v1: 8Gi}, unusedFor: 300h}
pods:
  recorder:
    namespace: video
    owner: DaemonSet video/recorder
    anewAfter: 1s
    priority: 1000
    volumes:
      data: {kind: hostPath}
    containers:
      main:
        image: recorder
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 110Mi, atMost: 92Gi}
  detector:
    namespace: video
    owner: ReplicaSet video/detector
    anewAfter: 1s
    volumes:
      data: {}
    containers:
      main:
        image: detector
        request: 4Gi
        writes:
        - {to: volume data, atOnce: 12Gi}
  console:
    namespace: video
    owner: ReplicaSet video/console
    anewAfter: 1s
    containers:
      main:
        image: console
        request: 3Gi
        writes:
        - {to: layer, atOnce: 1Gi}
