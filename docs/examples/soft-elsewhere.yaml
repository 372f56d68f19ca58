# Images are collected and free the disk of the images. But a soft threshold of
# the other disk, an hour from acting, is met: to the kubelet nothing is resolved
# unless all is (REC-6).
version: 1
title: Reclaim was enough, and a pod dies for a threshold of another disk
lasts: 20m
filesystems:
  root: {size: 100Gi, inodes: 6553600, used: 82Gi}
  images: {size: 100Gi, inodes: 6553600}
layout: {nodefs: root, imagefs: images}
images:
  app: {layers: {app: 2Gi}}
  old: {layers: {old: 30Gi}, unusedFor: 20h}
pods:
  worker:
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 48Gi, bytesPerSecond: 20Mi, from: 30s, atMost: 55Gi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 15%}
  evictionSoft: {nodefs.available: 20%}
  evictionSoftGracePeriod: {nodefs.available: 1h}
expect:
  kubelet: {evicted: [worker]}
  cleave: {evicted: []}
