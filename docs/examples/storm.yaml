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
    containers:
      app:
        image: app
        writes:
        - {to: layer, bytesPerSecond: 400Mi, atMost: 25Gi}
  # It can run only on this node, and comes a minute after the eviction.
  agent:
    owner: DaemonSet default/agent
    starts: 2m
    anewAfter: 1m
    containers:
      app: {image: app}
expect:
  kubelet: {evicted: [greedy], evictionsAtMost: 1}
  cleave: {evicted: [greedy], evictionsAtMost: 1}
