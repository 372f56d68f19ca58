# One of two unused images has to go. The older one would be first, but it is to be kept.
version: 1
title: An image that is to be kept is deleted last
lasts: 25s
filesystems:
  node: {size: 400Mi, used: 50Mi}
  images: {size: 512Mi}
layout: {nodefs: node, imagefs: images}
images:
  app: {layers: {base: 8Mi}}
  model: {layers: {model: 120Mi}, unusedFor: 96h}
  old: {layers: {old: 120Mi}, unusedFor: 2h}
pods:
  grows:
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 80Mi}
kubelet:
  evictionHard: {nodefs.available: 5%, imagefs.available: 5%}
  imageGCHighThresholdPercent: 60
  imageGCLowThresholdPercent: 55
cleave:
  keep: [model]
expect:
  cleave: {evicted: [], imagesRemoved: [old]}
  lab: {running: [grows]}
