# The images and writable layers have a disk of their own. A container writes
# more than its limit, and its sidecar's limit is there to be used up as well.
version: 1
title: A container's limit does not hold where images have their own disk
lasts: 20m
filesystems:
  root: {size: 50Gi, inodes: 3276800, used: 10Gi}
  images: {size: 100Gi, inodes: 6553600}
layout: {nodefs: root, imagefs: images}
images:
  app: {layers: {app: 1Gi}}
pods:
  writer:
    containers:
      writer:
        image: app
        limit: 500Mi
        writes:
        - {to: layer, bytesPerSecond: 1Mi, atMost: 700Mi}
      sidecar:
        image: app
        limit: 500Mi
expect:
  kubelet: {evicted: []}
  cleave: {evicted: []}
