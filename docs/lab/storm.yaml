# A controller recreates the pod as soon as it has ended, and it fills the disk
# again in seconds. Evicting it for ever wins nothing.
version: 1
title: A controller recreates an evicted pod at once, again and again
lasts: 45s
filesystems:
  disk: {size: 512Mi, used: 100Mi}
images:
  # A kubelet under pressure would delete it between two pods; the lab's stand-in deletes no image.
  app: {layers: {base: 8Mi}, pinned: true}
pods:
  greedy:
    owner: ReplicaSet default/greedy
    anewAfter: 1s
    grace: 1s
    containers:
      app:
        image: app
        writes:
        - {to: layer, bytesPerSecond: 60Mi, atMost: 350Mi}
kubelet:
  evictionHard: {nodefs.available: 20%, imagefs.available: 20%}
  # A real kubelet rejects the next pods for this long.
  evictionPressureTransitionPeriod: 5s
expect:
  cleave: {evicted: [greedy], evictionsAtLeast: 1, evictionsAtMost: 4}
  lab: {layout: single}
