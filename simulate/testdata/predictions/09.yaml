version: 1
title: A transcoder writes first and an indexer later
lasts: 30m
spareNode: true
filesystems:
  disk: {size: 200Gi, used: 80Gi, inodes: 13107200}
images:
  web: {layers: {web: 2Gi}}
  ffmpeg: {layers: {ffmpeg: 2Gi}}
  indexer: {layers: {indexer: 2Gi}}
pods:
  transcode:
    namespace: media
    owner: Job media/transcode
    anewAfter: 10s
    volumes:
      data: {}
    containers:
      main:
        image: ffmpeg
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 130Mi, until: 12m, atMost: 60Gi}
  indexer:
    namespace: search
    owner: ReplicaSet search/indexer
    anewAfter: 1s
    containers:
      main:
        image: indexer
        writes:
        - {to: layer, from: 15m, bytesPerSecond: 90Mi}
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 1Gi}
