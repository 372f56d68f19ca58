version: 1
title: A speech model is rolled out while a dataset is unpacked
lasts: 25m
spareNode: true
filesystems:
  root: {size: 100Gi, used: 25Gi, inodes: 6553600}
  images: {size: 200Gi, used: 30Gi, inodes: 13107200}
layout: {nodefs: root, imagefs: images}
images:
  asr-v2: {layers: {torch: 20Gi, asr-v2: 10Gi}}
  asr-v3: {layers: {torch: 20Gi, asr-v3: 44Gi}, onNode: false}
  unpack: {layers: {unpack: 2Gi}}
  vision: {layers: {vision: 56Gi}, unusedFor: 240h}
  tts: {layers: {tts: 30Gi}, unusedFor: 16h}
pods:
  asr:
    namespace: ml
    owner: ReplicaSet ml/asr
    anewAfter: 1s
    containers:
      main:
        image: asr-v2
        writes:
        - {to: layer, atOnce: 2Gi}
  unpack:
    namespace: ml
    owner: Job ml/unpack
    anewAfter: 10s
    volumes:
      data: {}
    containers:
      main:
        image: unpack
        request: 40Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 60Mi, atMost: 35Gi}
  asr-next:
    namespace: ml
    owner: ReplicaSet ml/asr-next
    anewAfter: 1s
    starts: 5m
    containers:
      main:
        image: asr-v3
pullBytesPerSecond: 120Mi
