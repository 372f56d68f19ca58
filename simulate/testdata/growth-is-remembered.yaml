# A backup took 45 GiB and stays. An hour later it is still known that it was
# unattributed growth; the pods have 600 MiB together, and evicting them would not help.
version: 1
title: What filled the disk has stopped growing long ago
lasts: 90m
filesystems:
  root: {size: 90Gi, inodes: 5898240, used: 32Gi}
images:
  app: {layers: {base: 1Gi}}
pods:
  api: {count: 6, containers: {app: {image: app, writes: [{to: layer, atOnce: 100Mi}]}}}
host:
  backup: {on: root, writes: {from: 8m, bytesPerSecond: 60Mi, atMost: 45Gi}}
cleave:
  lastResort: {nodefs.available: 4%, imagefs.available: 4%}
expect:
  cleave: {evicted: [], heldBackBy: [HoldFire]}
