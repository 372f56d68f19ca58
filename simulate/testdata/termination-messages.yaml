# Two static pods in a crash loop have left termination messages, and write on. The kubelet
# evicts the others for them, unless the messages are deleted.
version: 1
title: No pod is evicted for the inodes of old termination messages
lasts: 30m
filesystems:
  root: {size: 20Gi, inodes: 600000, usedInodes: 150000, used: 6Gi}
images:
  app: {layers: {base: 1Gi}}
pods:
  controller: {static: true, containers: {app: {image: app, messages: 205000, writes: [{to: layer, inodesPerSecond: 5}]}}}
  scheduler: {static: true, containers: {app: {image: app, messages: 205000, writes: [{to: layer, inodesPerSecond: 5}]}}}
  web: {count: 2, volumes: {cache: {}}, containers: {app: {image: app, writes: [{to: volume cache, atOnce: 100Mi, atOnceInodes: 200}]}}}
cleave: {leftovers: true}
expect:
  kubelet: {evicted: [web-1, web-2]}
  cleave: {evicted: []}
