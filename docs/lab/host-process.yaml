# A process of the host fills the disk of the containers, to just above
# the kubelet's threshold. None of the pods has grown, and evicting all of
# them would not stop it.
version: 1
title: A process of the host fills the containers' disk, and no pod is evicted for it
lasts: 30s
filesystems:
  node: {size: 2Gi, used: 1Gi}
  images: {size: 400Mi}
layout: {nodefs: node, imagefs: images, containerfs: node}
images:
  app: {layers: {base: 8Mi}}
pods:
  small:
    count: 15
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 2Mi}
host:
  backup:
    on: node
    writes: {from: 5s, bytesPerSecond: 40Mi, atMost: 348Mi}
kubelet:
  evictionHard: {nodefs.available: 30%, imagefs.available: 15%}
  evictionPressureTransitionPeriod: 5s
expect:
  cleave: {evicted: [], imagesRemoved: [], heldBackBy: [HoldFire]}
  lab:
    layout: split
    unattributedAtLeast: {node: 1340Mi}
    running: [small-1, small-15]
