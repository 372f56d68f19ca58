# A backup on the host writes 86Gi to the disk of the containers. None of the
# pods has grown, and evicting them all would not stop it. cleave evicts none,
# but does not keep the kubelet from doing so.
version: 1
title: A process of the host fills the containers' disk, and innocent pods die
lasts: 1h10m
filesystems:
  root: {size: 50Gi, inodes: 3276800, used: 10Gi}
  containers: {size: 100Gi, inodes: 6553600}
layout: {nodefs: root, imagefs: containers, containerfs: containers}
images:
  app: {layers: {base: 2Gi}}
pods:
  small:
    count: 15
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 100Mi}
host:
  backup:
    on: containers
    writes: {from: 10m, bytesPerSecond: 40Mi, atMost: 86Gi}
expect:
  kubelet: {evictionsAtLeast: 15}
  cleave: {evictionsAtLeast: 15, heldBackBy: [HoldFire]}
