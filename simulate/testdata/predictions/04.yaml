version: 1
title: Two stream processors of different priority keep their state locally
lasts: 30m
spareNode: true
filesystems:
  disk: {size: 300Gi, used: 120Gi, inodes: 19660800}
images:
  flink: {layers: {flink: 3Gi}}
  grafana: {layers: {grafana: 1Gi}}
pods:
  fraud:
    namespace: risk
    owner: StatefulSet risk/fraud
    anewAfter: 1s
    priority: 50000
    volumes:
      data: {}
    containers:
      main:
        image: flink
        request: 20Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 100Mi, atMost: 80Gi}
  clicks:
    namespace: analytics
    owner: StatefulSet analytics/clicks
    anewAfter: 1s
    priority: 100
    volumes:
      data: {}
    containers:
      main:
        image: flink
        request: 20Gi
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 80Mi}
  grafana:
    namespace: monitoring
    owner: ReplicaSet monitoring/grafana
    anewAfter: 1s
    containers:
      main:
        image: grafana
        request: 3Gi
        writes:
        - {to: layer, atOnce: 1Gi}
