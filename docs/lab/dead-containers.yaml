# A container ends every few seconds and leaves its writable layer behind. What
# it wrote before is no longer needed. Beside it a pod grows within its request.
version: 1
title: A crash loop's dead layers go first, and the living pods stay
lasts: 35s
filesystems:
  disk: {size: 512Mi, used: 60Mi}
images:
  app: {layers: {base: 8Mi}}
pods:
  crashing:
    priority: 10
    owner: ReplicaSet default/crashing
    containers:
      app:
        image: app
        request: 60Mi
        exitsAfter: 6s
        restartsAfter: 1s
        writes:
        - {to: layer, bytesPerSecond: 25Mi, atMost: 50Mi}
  tenant:
    containers:
      app:
        image: app
        request: 250Mi
        writes:
        - {to: layer, atOnce: 20Mi, bytesPerSecond: 7Mi, atMost: 200Mi}
kubelet:
  evictionHard: {nodefs.available: 20%, imagefs.available: 20%}
  evictionPressureTransitionPeriod: 5s
cleave:
  # So that the simulator's kubelet, the last resort, does not act.
  lastResort: {}
expect:
  cleave: {evicted: [], noSpaceAtMost: {tenant: 0s}}
  lab: {layout: single, deadRemovedAtLeast: 1, running: [tenant]}
