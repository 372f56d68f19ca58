# A version's pull and its first file bring the disk close to the threshold. The version before has
# just ended: once its container is deleted, its image makes room, in the same pass.
version: 1
title: The image of a container that was just deleted is deleted before a pod is evicted
lasts: 30m
filesystems:
  disk: {size: 30Gi, inodes: 1966080, used: 14880Mi}
images:
  base: {layers: {base: 2500Mi}}
  v1: {layers: {v1: 2500Mi}, onNode: false}
  v2: {layers: {v2: 2500Mi}, onNode: false}
pods:
  steady: {count: 8, containers: {app: {image: base, writes: [{to: layer, atOnce: 400Mi}]}}}
  old: {starts: 10m, containers: {app: {image: v1, exitsAfter: 10m, writes: [{to: layer, atOnce: 20Mi}]}}}
  new: {starts: 20m, containers: {app: {image: v2, writes: [{to: layer, atOnce: 400Mi}]}}}
pullBytesPerSecond: 100Mi
expect:
  kubelet: {evicted: []}
  cleave: {evicted: []}
