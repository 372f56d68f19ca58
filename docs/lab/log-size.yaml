# The kubelet looks at logs every 10s. In that time this one grows to several times its limit.
version: 1
title: A log outgrows its limit, and cleave says by how much
lasts: 30s
filesystems:
  node: {size: 512Mi}
images:
  app: {layers: {base: 8Mi}}
pods:
  chatty:
    containers:
      app:
        image: app
        writes:
        - {to: log, bytesPerSecond: 800k}
kubelet:
  containerLogMaxSize: 1536Ki
  containerLogMaxFiles: 12
expect:
  cleave: {evicted: [], availableAtLeast: {node: 440Mi}}
  lab: {running: [chatty], says: [bounded by containerLogMonitorInterval]}
