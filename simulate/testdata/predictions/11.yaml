version: 1
title: A model server with a large image arrives on a node with older images
lasts: 20m
spareNode: true
filesystems:
  disk: {size: 300Gi, used: 130Gi, inodes: 19660800}
images:
  web: {layers: {web: 2Gi}}
  logs: {layers: {logs: 1Gi}}
  model-v3: {layers: {model-v3: 50Gi}, onNode: false}
  model-v1: {layers: {model-v1: 45Gi}, unusedFor: 300h}
  model-v2: {layers: {model-v2: 45Gi}, unusedFor: 20h}
pods:
  web:
    namespace: shop
    owner: ReplicaSet shop/web
    anewAfter: 1s
    containers:
      main:
        image: web
        writes:
        - {to: layer, atOnce: 2Gi}
  logs:
    namespace: infra
    owner: DaemonSet infra/logs
    anewAfter: 1s
    containers:
      main:
        image: logs
  model:
    namespace: ml
    owner: ReplicaSet ml/model
    anewAfter: 1s
    starts: 4m
    containers:
      main:
        image: model-v3
pullBytesPerSecond: 150Mi
