# A container logs 6MB a second while a process of the host takes all but a
# little of the disk. The kubelet compresses a log before it rotates, which needs
# space that the logs themselves have filled.
version: 1
title: On a full disk logs are rotated all the same, and stay within their budget
lasts: 40s
filesystems:
  node: {size: 512Mi, used: 100Mi}
  images: {size: 400Mi}
layout: {nodefs: node, imagefs: images, containerfs: node}
images:
  app: {layers: {base: 8Mi}}
pods:
  chatty:
    # Critical, because its logs take the disk below the threshold.
    priority: 2000000000
    containers:
      app:
        image: app
        request: 300Mi
        writes:
        - {to: log, bytesPerSecond: 6M}
host:
  dump:
    on: node
    writes: {from: 10s, bytesPerSecond: 100Mi, atMost: 310Mi}
kubelet:
  evictionHard: {nodefs.available: 10%, imagefs.available: 10%}
  evictionPressureTransitionPeriod: 5s
  containerLogMaxSize: 10Mi
  containerLogMaxFiles: 5
cleave:
  # So that the simulator's kubelet, the last resort, does not act.
  lastResort: {}
expect:
  cleave: {evicted: []}
  lab: {logsAtMost: {chatty: 90Mi}, running: [chatty]}
