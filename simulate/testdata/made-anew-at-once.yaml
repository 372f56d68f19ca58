# An import that is evicted and recreated fills the disk again. The kubelet turns
# its pods away for five minutes each time, and cleave from the second time on.
# The first replacement would go to another node, if there were one.
version: 1
title: An evicted import is recreated and fills the disk again
lasts: 40m
filesystems:
  root: {size: 120Gi, inodes: 7864320, used: 70Gi}
images:
  app: {layers: {base: 1Gi}}
pods:
  import:
    owner: ReplicaSet import
    anewAfter: 15s
    volumes: {data: {}}
    containers: {app: {image: app, writes: [{to: volume data, bytesPerSecond: 250Mi, atMost: 70Gi}]}}
kubelet:
  evictionHard: {nodefs.available: 10%, nodefs.inodesFree: 5%}
expect:
  kubelet: {evictionsAtLeast: 5}
  cleave: {evictionsAtMost: 6}
