version: 1
title: The journal of an edge host grows after a driver fault
lasts: 25m
filesystems:
  disk: {size: 80Gi, used: 40Gi, inodes: 5242880}
images:
  mqtt: {layers: {mqtt: 1Gi}}
  scada: {layers: {scada: 2Gi}}
  exporter: {layers: {exporter: 1Gi}}
  scada-prev: {layers: {scada-prev: 2Gi}, unusedFor: 220h}
pods:
  mqtt:
    namespace: plant
    owner: StatefulSet plant/mqtt
    anewAfter: 1s
    priority: 1000
    volumes:
      data: {}
    containers:
      main:
        image: mqtt
        request: 4Gi
        writes:
        - {to: volume data, atOnce: 2Gi}
  scada:
    namespace: plant
    owner: ReplicaSet plant/scada
    anewAfter: 1s
    containers:
      main:
        image: scada
        writes:
        - {to: layer, atOnce: 2Gi}
  exporter:
    namespace: infra
    owner: DaemonSet infra/exporter
    anewAfter: 1s
    containers:
      main:
        image: exporter
host:
  journald:
    on: disk
    writes: {from: 4m, bytesPerSecond: 35Mi, atMost: 26Gi}
