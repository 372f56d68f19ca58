# A container deletes the file that it continues writing to. No walk finds its
# bytes, so to the kubelet the pod is small and the bytes have no owner.
version: 1
title: Bytes of a file that is deleted and open are its container's
lasts: 20s
filesystems:
  disk: {size: 512Mi, used: 50Mi}
images:
  app: {layers: {base: 8Mi}}
pods:
  leaking:
    containers:
      app:
        image: app
        writes:
        - {to: layer, bytesPerSecond: 30Mi, atMost: 200Mi, unlinksAfter: 1s}
  honest:
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 25Mi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 10%}
expect:
  cleave: {evicted: [], imagesRemoved: [], pressureAtMost: 0}
  lab: {openDeletedAtLeast: {leaking: 200Mi}, running: [leaking, honest]}
