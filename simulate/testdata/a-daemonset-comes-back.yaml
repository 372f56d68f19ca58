# The kubelet never reports DiskPressure if cleave is first. Unless cleave keeps the
# DaemonSet's next pod waiting, the writer is evicted 22 times.
version: 1
title: A DaemonSet's pod fills the disk again and again
lasts: 40m
filesystems:
  root: {size: 50Gi, inodes: 3000000, used: 29Gi}
images:
  app: {layers: {base: 1Gi}}
pods:
  web: {count: 2, containers: {app: {image: app, writes: [{to: layer, atOnce: 30Mi}]}}}
  writer: {owner: DaemonSet writer, anewAfter: 10s, containers: {app: {image: app, writes: [{to: layer, bytesPerSecond: 150Mi, atMost: 40Gi}]}}}
kubelet:
  evictionHard: {nodefs.available: 10%}
expect:
  kubelet: {evictionsAtMost: 6}
  cleave: {evictionsAtMost: 9, notEvicted: [web-1, web-2]}
