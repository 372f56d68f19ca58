# One pod has written much, within its request, and has stopped. The other has no request.
version: 1
title: A pod within its request is not evicted before one of similar size without
lasts: 12m
filesystems: {root: {size: 50Gi, used: 40460Mi}}
images: {app: {layers: {base: 500Mi}}}
pods:
  greedy: {containers: {app: {image: app, writes: [{to: layer, from: 200s, bytesPerSecond: 20Mi, atMost: 6656Mi}]}}}
  honest: {containers: {app: {image: app, request: 10Gi, writes: [{to: layer, from: 150s, bytesPerSecond: 50Mi, atMost: 4608Mi}]}}}
kubelet: {evictionHard: {nodefs.available: 5%}, evictionSoft: {nodefs.available: 10%}, evictionSoftGracePeriod: {nodefs.available: 1m}}
expect:
  kubelet: {evicted: [greedy]}
  cleave: {evicted: [greedy]}
