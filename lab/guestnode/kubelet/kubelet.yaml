apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: systemd
failCgroupV1: false
# An administrator's remark, which has to stay.
containerRuntimeEndpoint: "unix:///run/containerd/containerd.sock"   # the runtime
staticPodPath: /var/lib/manifests
fileCheckFrequency: 2s
authentication:
  anonymous:
    enabled: true
  webhook:
    enabled: false
authorization:
  mode: AlwaysAllow
resolvConf: /etc/resolv.conf
