# Nodes with a second disk for writable layers, mounted at /mnt/scratch with project quota.
nodeSelector: {example.com/scratch-disk: "true"}
disks: {containers: /mnt/scratch}
reclaim: true
evict: true
limits: {writableLayer: 20Gi, fromPods: true}
containerd: {path: /usr/bin/containerd, config: /etc/containerd/config.toml}
config:
  kube: {events: true}
  reclaim:
    leftovers: true
    hostFiles:
      - {pattern: "/var/log/*.gz", minAge: 24h}
      - {pattern: "/var/lib/systemd/coredump/core.*", minAge: 1h}
rollout: {leases: 5}
