# The configuration of cleave. Every key but version may be left out; the values
# here are the defaults. Unknown keys, repeated keys and values out of range are
# errors. `cleave config` prints the effective configuration.

# The version of this format. Required, unless the file sets nothing.
version: 1

# cleave's role towards the kubelet:
#   cri      a proxy between the kubelet and the runtime
#   crio     a proxy that a kubelet takes for CRI-O, so that the kubelet itself
#            sees and handles two disks; the kubelet's endpoint has to be
#            unix:///var/run/crio/crio.sock
#   observe  cleave reports and explains, and changes no answer
mode: cri

# Whether cleave frees space before the kubelet has to: dead containers, unused
# images and old logs. It uses the kubelet's settings, and stops pulls that do
# not fit.
reclaim:
  # In mode observe it only decides and records.
  enabled: false
  # Stop a pull for which the kubelet would evict pods. false: only delete for it.
  # stopPulls: true
  # At the kubelet's threshold, evict the pod that has taken the room, if deleting
  # is not enough. With the proxy, the kubelet waits up to 15 s for that.
  evict: false
  # A pod that fills a hostPath or a local PersistentVolume is evicted just before
  # the threshold, because its data stays. true: evict no pod for such data.
  # spareHostPathWriters: false
  # How a pod is ended: kubernetes, through the API server; or standalone, by cleave
  # through the runtime, for labs without an API server.
  evictBy: kubernetes
  # Keep the last 64 KiB of each container's log when its pod is evicted. The last
  # 120 such logs are in a file of 8 MiB in stateDir, readable by root only: logs
  # may hold secrets. cleave timeline --logs shows them.
  keepLogs: false
  # The kubeconfig of a service account for the API server. Empty: the
  # kubelet's identity.
  kubeconfig: ""
  # Delete broken pulls, the termination messages of containers that are gone, and
  # after a day the downloads, snapshots and log folders that cleave orphans lists.
  # leftovers: false
  # Files of the host that may be deleted when their disk is short: the oldest first,
  # and none that is open or was written to within minAge. An entry looks like
  # {pattern: "/var/log/*.gz", minAge: 24h}; cleave doctor suggests some.
  # hostFiles: []

# Options for images.
# images:
#   # Images that are deleted last, and by the kubelet only for an eviction
#   # threshold. * stands for any text: ["*/ml/model", "busybox:1.*"].
#   keep: []
#   # Ask the registry for the size of a pull, so that room is made, or the pull
#   # refused, before it begins. It needs reclaim.enabled.
#   roomBeforePull: false

# Metrics for Prometheus. They are always on the control socket too.
metrics:
  # An IP address and a port, such as 127.0.0.1:9753. There is no password: every
  # client that can connect can read the metrics. Empty: none.
  address: ""

# Most nodes need none of the keys below.

# The container runtime behind cleave.
runtime:
  # Its CRI socket: unix:///path or /path, absolute, 107 bytes at most. cleave may
  # start before the socket exists.
  endpoint: unix:///run/containerd/containerd.sock
  # The containerd namespace of the kubelet's containers: letters, digits and
  # single . _ - between them, 76 at most.
  namespace: k8s.io

# The socket that cleave creates for the kubelet (--container-runtime-endpoint).
# It must differ from the other endpoints. In mode crio it is always
# unix:///run/crio/crio.sock. As for all of cleave's sockets, a missing folder is
# created (mode 0755) if only root may write to its parent.
listen:
  endpoint: unix:///run/cleave/cleave.sock

# The socket that cleave creates for its own commands, for root only.
control:
  endpoint: unix:///run/cleave/control.sock

# For mode crio. kubeletTokenFile is used in the other modes too.
crio:
  # containerd's socket for NRI plugins. Through it cleave gives containers'
  # cgroups names that the kubelet measures.
  nriEndpoint: unix:///run/nri/nri.sock
  # A file with a token for the kubelet's API. cleave uses these rights:
  #   nodes/stats    to check that the kubelet's summary has both disks
  #   nodes/pods     to know the pods while the API server is unreachable
  #   nodes/configz  to read the settings of k3s, if its files are not enough
  # Empty: it tries the kubelet's read-only port or the kubelet's own credentials.
  kubeletTokenFile: ""
  # The kubelet's figures of containers are up to a minute old in this mode. true:
  # where it is about to evict the wrong pod for that, evict the right one instead.
  # correctEvictions: false

# What cleave reports to the cluster about this node's disks, and how it keeps new
# containers away from a full one. All but storageCondition need reclaim.enabled.
#
# A disk counts as full once it is below a hard threshold of the kubelet, or cleave
# has evicted a pod at a line of its own to free space there. It stays so for the
# kubelet's evictionPressureTransitionPeriod afterwards.
kube:
  # Refuse new containers (ResourceExhausted) while a disk is full, except for
  # critical and static pods and those that tolerate
  # node.kubernetes.io/disk-pressure. Mode cri only.
  admission: false
  # Maintain a node condition for each filesystem, such as CleaveImageFSPressure.
  conditions: false
  # Maintain the node condition CleaveStorageBroken. It is true while a disk or a
  # database that every pod needs is proven to be broken, never for a full or busy one.
  # storageCondition: false
  # Create events for the node, and for pods that are about to be evicted. An evicted
  # pod and its controllers get the event Evicted in any case.
  events: false
  # Taint the node while a disk is full, so that it gets no new pods:
  # cleave-cri.github.io/disk-pressure:NoSchedule. Mode cri only. It needs
  # reclaim.kubeconfig, because a kubelet may not change its node's taints.
  taint: false
  # Set this if you run the Cluster Autoscaler. "autoscaler" uses a key that it does
  # not copy to new nodes. "soft" uses PreferNoSchedule, which also lets DaemonSets in.
  # taintStyle: ""

# The folder for state that must survive a restart: absolute, not the root
# directory, created if missing. Each running cleave needs its own.
stateDir: /var/lib/cleave

# Paths whose filesystems cleave watches. They are absolute and need not be
# mountpoints.
filesystems:
  # The kubelet's root directory (its --root-dir). Must not be empty. If a running
  # kubelet uses a different directory, cleave uses that and still watches this one.
  nodefs: /var/lib/kubelet
  # The folder of containers' logs (the kubelet's podLogsDir). The same rule applies.
  logs: /var/log/pods
  # Where image layers are. Empty: the root folder of containerd's snapshotter.
  imagefs: ""
  # Where containers' writable layers are. Empty: the folder of the containers'
  # upper directories.
  containerfs: ""
  # A filesystem for which the kubelet has no threshold is reported as short below
  # these shares of its space and of its inodes: 0 to 99. No pod is evicted for them.
  # minAvailablePercent: 10
  # minInodesFreePercent: 5

# Limits for the cost of measuring disk usage.
measure:
  # How often cleave lists pods and containers, and the shortest time between two
  # measurements of a folder while its filesystem changes: 1s or more (10s, 1m30s).
  # Folders of pods that are writing are measured up to ten times as often. If
  # measuring takes long, the real period is longer.
  period: 10s
  # How many percent of one CPU core measuring may use on average: 1 to 100. First
  # measurements, the hourly refresh and urgent ones near a threshold come on top.
  maxCorePercent: 5

# cleave's own memory.
memory:
  # The soft limit of the Go runtime (GOMEMLIMIT), as a Kubernetes quantity (128Mi,
  # 1Gi, 134217728): 32Mi or more. 0: no limit.
  limit: 128Mi

# cleave's own log.
log:
  # The minimum log level: debug, info, warn or error.
  level: info
  # json (one object per line) or console (for people).
  format: json

# Limits for what containers write. A process above its limit gets EDQUOT on ext4
# and ENOSPC on xfs; other containers are not affected. Not in mode observe.
limits:
  # The limit of each container's writable layer, as a Kubernetes quantity: 1Mi or
  # more. 0: none. It needs snapshotter.projectQuota.
  writableLayer: 0
  # Use a container's ephemeral storage limit from its pod specification, if it is
  # not above writableLayer. It also needs reclaim.enabled, which reads the pods.
  fromPods: false

# The split snapshotter (`cleave snapshotter`): image layers on one filesystem,
# writable layers on another. Not used while the roots are empty.
snapshotter:
  # The folder for image layers: absolute, not the root directory, without comma,
  # colon and backslash. Neither root may be inside the other.
  # After `cleave install --images` or `--containers` both are those of the move.
  imageRoot: ""
  # The folder for writable layers, with the same rules.
  containerRoot: ""
  # The snapshotter's database: absolute, its folder is created if missing. It must
  # be inside neither root. `cleave install --images` mounts its folder from the
  # image disk; its room is allocated in advance.
  database: /var/lib/cleave/snapshotter/metadata.db
  # The socket that the snapshotter creates for containerd, for root only.
  endpoint: unix:///run/cleave/snapshotter.sock
  # The socket for `cleave snapshotter status`, for root only.
  statusEndpoint: unix:///run/cleave/snapshotter-status.sock
  # Refuse roots that are not mount points themselves. A root whose filesystem is
  # not mounted is detected in any case.
  requireMountpoints: false
  # The containerd namespaces that are served; others are refused. []: all.
  namespaces: [k8s.io]
  # Map user and group IDs at the mount for pods with a user namespace. Without it
  # containerd copies the whole image for such a pod.
  remapIDs: true
  # Let containerd unpack layers of one image in parallel; its setting
  # max_concurrent_unpacks is their number.
  parallelUnpack: true
  # Write the image filesystem to disk before a layer counts as unpacked; pulls are
  # slower. Without it, layers that a power cut may have damaged are unpacked again,
  # which containerd can't do with discard_unpacked_layers.
  syncOnCommit: false
  # Options added to each overlay mount, such as volatile. Options that the
  # snapshotter sets itself, such as lowerdir, are refused.
  mountOptions: []
  # Give each new writable layer a project ID, by which the kernel counts its usage
  # and can limit it. It needs ext4 or xfs with project quota below containerRoot.
  projectQuota: false
  # The maximum age of the figure for a writable layer in use before it is measured
  # again: 1s to 1h. It may be older while nothing on its filesystem changes, and up
  # to 5m if measuring can't keep up.
  usageMaxAge: 10s
  # How many files and folders are deleted per second, so that clean-ups leave disk
  # time to the pods: 1 or more. 0: no limit.
  deletionsPerSecond: 20000
  # How many percent of the folders in both roots one clean-up may delete. Beyond
  # that it stops and waits for confirmation: 1 to 100.
  cleanupMaxPercent: 10
