version: 1
title: Two tenants with storage limits import their data
lasts: 25m
spareNode: true
filesystems:
  disk: {size: 400Gi, used: 90Gi, inodes: 26214400}
images:
  importer: {layers: {importer: 2Gi}}
  dashboard: {layers: {dashboard: 1Gi}}
  importer-v3: {layers: {importer-v3: 10Gi}, unusedFor: 180h}
pods:
  import-a:
    namespace: tenant-a
    containers:
      main:
        image: importer
        request: 10Gi
        limit: 20Gi
        writes:
        - {to: layer, from: 3m, bytesPerSecond: 60Mi, atMost: 45Gi}
  import-b:
    namespace: tenant-b
    owner: Job tenant-b/import-b
    anewAfter: 10s
    volumes:
      data: {sizeLimit: 40Gi}
    containers:
      main:
        image: importer
        request: 10Gi
        writes:
        - {to: volume data, from: 5m, bytesPerSecond: 50Mi, atMost: 25Gi}
  dashboard:
    namespace: ops
    owner: ReplicaSet ops/dashboard
    anewAfter: 1s
    containers:
      main:
        image: dashboard
        writes:
        - {to: layer, atOnce: 2Gi}
