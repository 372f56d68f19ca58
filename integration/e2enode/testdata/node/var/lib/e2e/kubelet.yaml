# What the specs start from. Periods are short, because they wait for them.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: systemd
cgroupRoot: /
failCgroupV1: false
podCIDR: 10.100.0.0/24
serializeImagePulls: false
fileCheckFrequency: 10s
volumeStatsAggPeriod: 10s
evictionPressureTransitionPeriod: 30s
evictionHard: {memory.available: 250Mi, nodefs.available: 10%, nodefs.inodesFree: 5%}
evictionMinimumReclaim: {nodefs.available: 5%, nodefs.inodesFree: 5%}
