# A pod needs the space of one image, and four are unused. btrfs shows what is written, and what is
# deleted, up to a minute late; no more images have to go there than on another disk.
version: 1
title: Only as many images are deleted as needed
lasts: 90s
filesystems:
  node: {size: 400Mi, used: 50Mi}
  images: {size: 1Gi}
layout: {nodefs: node, imagefs: images}
images:
  app: {layers: {base: 8Mi}}
  old1: {layers: {o1: 160Mi}, unusedFor: 48h}
  old2: {layers: {o2: 160Mi}, unusedFor: 47h}
  old3: {layers: {o3: 160Mi}, unusedFor: 46h}
  old4: {layers: {o4: 160Mi}, unusedFor: 45h}
pods:
  grows: {starts: 2s, containers: {app: {image: app, writes: [{to: layer, bytesPerSecond: 20Mi, atMost: 330Mi}]}}}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 10%}
  evictionPressureTransitionPeriod: 5s
  imageGCHighThresholdPercent: 100
  imageGCLowThresholdPercent: 99
  imageMinimumGCAge: 1m
expect:
  cleave: {evicted: [], imagesRemoved: [old1]}
  lab: {layout: dedicated, running: [grows]}
