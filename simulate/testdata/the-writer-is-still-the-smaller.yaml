# Seconds before the threshold the idle database is the larger pod. Its eviction would buy 20 s.
version: 1
title: A pod that has just begun to fill the disk is evicted, and not a larger idle one
lasts: 5m
filesystems: {root: {size: 100Gi, used: 85588Mi}}
images: {app: {layers: {base: 500Mi}}}
pods:
  db: {containers: {app: {image: app, writes: [{to: layer, atOnce: 3000Mi}]}}}
  writer: {containers: {app: {image: app, writes: [{to: layer, from: 150s, bytesPerSecond: 200Mi, atMost: 30Gi}]}}}
kubelet: {evictionHard: {nodefs.available: 10%}}
expect:
  kubelet: {evicted: [writer]}
  cleave: {evicted: [writer]}
