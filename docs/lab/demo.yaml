# What `make demo` plays: pods that write known amounts into their layers, logs and volumes.
# Nothing is short, so nothing goes, and each byte is on its own disk.
version: 1
title: Three pods on a split node, and nothing is short
lasts: 12s
filesystems:
  node: {size: 512Mi, used: 20Mi}
  images: {size: 400Mi}
layout: {nodefs: node, imagefs: images, containerfs: node}
images:
  app: {layers: {base: 8Mi, app: 6Mi}}
pods:
  small:
    containers:
      small:
        image: app
        writes:
        - {to: layer, atOnce: 5Mi}
        - {to: log, atOnce: 200Ki}
  many:
    volumes:
      cache: {}
    containers:
      many:
        image: app
        writes:
        - {to: layer, atOnce: 20Mi, atOnceInodes: 500}
        - {to: volume cache, atOnce: 10Mi}
        - {to: log, atOnce: 200Ki}
  large:
    containers:
      large:
        image: app
        writes:
        - {to: layer, atOnce: 60Mi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 10%}
expect:
  cleave: {evicted: [], imagesRemoved: [], pressureAtMost: 0, availableAtLeast: {node: 300Mi, images: 300Mi}}
  lab:
    layout: split
    running: [small, many, large]
    says: ["Layout: split", "nodefs, containerfs, logs", "imagefs", "container layers", "pods' logs"]
