# A controller recreates an evicted pod at once, and the new one would write what
# the old one wrote. It has to go to another node.
version: 1
title: The replacement of an evicted pod goes to another node
lasts: 20m
spareNode: true
filesystems:
  disk: {size: 100Gi, inodes: 6553600, used: 60Gi}
images:
  app: {layers: {base: 1Gi}}
pods:
  greedy:
    owner: ReplicaSet default/greedy
    anewAfter: 1s
    volumes: {scratch: {}}
    containers:
      app:
        image: app
        writes:
        - {to: volume scratch, bytesPerSecond: 800Mi, from: 1m5s, atMost: 25Gi}
  web:
    containers:
      app:
        image: app
        writes:
        - {to: layer, atOnce: 100Mi}
  # It can run only on this node, and comes a minute after the eviction.
  agent:
    owner: DaemonSet default/agent
    starts: 3m
    anewAfter: 1m
    containers:
      app: {image: app}
expect:
  kubelet: {evicted: [web, greedy], evictionsAtMost: 2}
  cleave: {evicted: [greedy], evictionsAtMost: 1}
