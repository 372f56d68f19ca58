version: 1
title: A package mirror syncs to a hostPath beside a release build
lasts: 25m
filesystems:
  disk: {size: 200Gi, used: 48Gi, inodes: 13107200}
images:
  mirror: {layers: {mirror: 1Gi}}
  gradle: {layers: {gradle: 3Gi}}
  sdk-33: {layers: {sdk-33: 40Gi}, unusedFor: 380h}
  sdk-34: {layers: {sdk-34: 36Gi}, unusedFor: 45h}
pods:
  mirror:
    namespace: infra
    owner: StatefulSet infra/mirror
    anewAfter: 1s
    volumes:
      data: {kind: hostPath}
    containers:
      main:
        image: mirror
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 55Mi, atMost: 42Gi}
  release:
    namespace: ci
    owner: Job ci/release
    anewAfter: 10s
    volumes:
      data: {}
    containers:
      main:
        image: gradle
        request: 20Gi
        writes:
        - {to: volume data, from: 7m, bytesPerSecond: 30Mi, atMost: 12Gi}
