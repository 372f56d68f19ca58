# A database keeps 52 GiB in a folder of the host. All other pods together have
# half a gigabyte, and are not to go for it.
version: 1
title: A folder of the host takes most of the root disk
lasts: 2h
filesystems:
  root: {size: 80Gi, inodes: 5242880, used: 9Gi}
images:
  app: {layers: {base: 1Gi}}
pods:
  database:
    volumes: {data: {kind: hostPath}}
    containers: {db: {image: app, writes: [{to: volume data, atOnce: 50Gi, bytesPerSecond: 3Mi, from: 8m, atMost: 60Gi}]}}
  api: {count: 5, containers: {app: {image: app, writes: [{to: layer, atOnce: 90Mi}]}}}
expect:
  kubelet: {evictionsAtLeast: 6}
  cleave: {evicted: [database]}
