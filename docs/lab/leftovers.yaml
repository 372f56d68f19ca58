# A container that has crashed for weeks has left termination messages, which count
# for no pod. Later a pod creates files that would fit without them.
version: 1
title: Old termination messages are deleted, and no pod is evicted for their inodes
lasts: 55s
filesystems:
  disk: {size: 512Mi, inodes: 16000, used: 50Mi, type: ext4}
images:
  app: {layers: {base: 8Mi}}
pods:
  crashed:
    priority: 10
    containers:
      app: {image: app, messages: 7000}
  tenant:
    starts: 25s
    containers:
      app:
        image: app
        writes:
        - {to: layer, inodesPerSecond: 600, until: 12s}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 10%, nodefs.inodesFree: 30%, imagefs.inodesFree: 30%}
  evictionPressureTransitionPeriod: 5s
cleave:
  leftovers: true
expect:
  cleave: {evicted: []}
  lab: {running: [crashed, tenant]}
