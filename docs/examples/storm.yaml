# A controller recreates an evicted pod at once, and the new one writes what the
# old one wrote. Nothing is won by evicting it more often.
version: 1
title: A pod is evicted and recreated all day
lasts: 2h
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
kubelet:
  # Without it the kubelet would reject the pod for five minutes each time.
  evictionPressureTransitionPeriod: 10s
expect:
  kubelet: {evictionsAtLeast: 87}
  cleave: {evictionsAtMost: 87}
