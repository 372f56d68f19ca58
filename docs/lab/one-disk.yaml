# Images, layers and the kubelet have folders of their own on one disk. They
# are one filesystem with one set of figures, and nothing is split.
version: 1
title: Folders on one disk are no split, and have one set of figures
lasts: 8s
filesystems:
  disk: {size: 512Mi, used: 100Mi}
images:
  app: {layers: {base: 8Mi}}
pods:
  web:
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 20Mi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 10%}
expect:
  cleave: {evicted: [], imagesRemoved: [], pressureAtMost: 0}
  lab:
    layout: single
    running: [web]
    says: ["Layout: single", "nodefs, imagefs, containerfs, logs, content"]
