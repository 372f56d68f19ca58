# A filesystem frees deleted space in the background. The kubelet looks before it
# has come and takes the next pod. With cleave it waits, but for at most 15 s: with a
# freesAfter of 25s both sides lose all three pods.
version: 1
title: Space is freed late, and more pods die than needed
lasts: 1h
filesystems:
  disk: {size: 100Gi, inodes: 0, used: 40Gi, freesAfter: 12s}
images:
  app: {layers: {app: 1Gi}}
pods:
  filler:
    containers:
      app:
        image: app
        writes:
        - {to: layer, bytesPerSecond: 40Mi}
  second:
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 6Gi}
  third:
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 5Gi}
expect:
  kubelet: {evicted: [filler, second]}
  cleave: {evicted: [filler]}
