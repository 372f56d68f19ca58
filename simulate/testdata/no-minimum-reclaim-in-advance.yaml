# The threshold comes close and is never met, so the kubelet would ask for no minimum reclaim.
version: 1
title: Reclaim ahead of a threshold does not free the minimum reclaim
lasts: 10m
filesystems: {root: {size: 100Gi, used: 76Gi}}
images:
  app: {layers: {base: 500Mi}}
  a: {layers: {a: 2Gi}, unusedFor: 5h}
  b: {layers: {b: 2Gi}, unusedFor: 4h}
  c: {layers: {c: 2Gi}, unusedFor: 3h}
  d: {layers: {d: 2Gi}, unusedFor: 2h}
  e: {layers: {e: 2Gi}, unusedFor: 1h}
pods:
  w: {containers: {app: {image: app, writes: [{to: layer, from: 150s, bytesPerSecond: 50Mi, atMost: 3540Mi}]}}}
kubelet: {evictionHard: {nodefs.available: 10%}, evictionMinimumReclaim: {nodefs.available: 10%}, imageGCHighThresholdPercent: 100}
expect:
  cleave: {evicted: [], imagesRemoved: [a]}
