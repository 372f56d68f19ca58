# A pod needs an image that does not fit. Of three unused images one is enough to make room.
version: 1
title: Room is made before a pull, and no more than it needs
lasts: 30s
filesystems:
  node: {size: 400Mi, used: 50Mi}
  images: {size: 560Mi}
layout: {nodefs: node, imagefs: images}
images:
  oldest: {layers: {oldest: 360Mi}, unusedFor: 96h}
  older: {layers: {older: 40Mi}, unusedFor: 48h}
  old: {layers: {old: 40Mi}, unusedFor: 2h}
  new: {layers: {new: 140Mi}, onNode: false}
pods:
  app:
    containers:
      app: {image: new}
kubelet:
  evictionHard: {nodefs.available: 5%, imagefs.available: 5%}
  imageGCHighThresholdPercent: 100
  imageGCLowThresholdPercent: 99
cleave:
  roomBeforePull: true
expect:
  cleave: {evicted: [], imagesRemoved: [oldest]}
  lab: {running: [app]}
