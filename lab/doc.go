// Package lab is the basis of the integration tests, the demo and `cleave lab`: filesystems on loop
// devices, a private containerd, images built on the spot, pods, kubelets, and the guarantee that
// all of it is removed. The work is in its sub-packages.
//
// What belongs to one run, and its removal:
//
//   - cleanup: one folder per run, and a process that removes everything in it, whatever happens to
//     the run
//   - sweep: finds and ends the processes, mounts, loop devices and cgroups of such a folder
//   - namespaces: runs programs with their own network, mounts and cgroups
//   - need: what a test needs of the machine, and what happens when it isn't there
//
// Nodes, and their parts:
//
//   - node: disks, a private containerd, a registry and cleave
//   - scenarionode: such a node as a scenario describes it, with a kubelet, for `cleave lab`
//   - guestnode: a node in a guest, with containerd and cleave as units of systemd
//   - guest: a Linux of its own in qemu, for what this machine's kernel can't do
//   - nspawn: a machine with a real systemd on this machine's kernel
//   - rootfs: the small Debian that both of them boot
//   - disk, fuse: a filesystem on a loop device; one whose server is broken
//   - runtime, cgroup: a private containerd; the machine's cgroup hierarchies, made ready for pods
//   - image, layers, busybox: images, the registry that serves them, and what is in them
//
// Kubernetes:
//
//   - fakekubelet: replaces the kubelet and its API server
//   - controlplane: etcd, a real API server and a real kubelet; kube: the same with typed clients,
//     for tests
//   - kubeadm: a cluster that kubeadm makes of machines, with scheduler and controllers
//   - podapi: a client for pods, for the fake and the real API server
//   - pod: host-network pods through any CRI endpoint, without Kubernetes
//
// Scenarios:
//
//   - scenario: the file format
//   - runner: plays a scenario on a real node and compares the outcome
//   - writer: the program that a scenario's containers run
//
// And du, tree, flock, cachedir: GNU du as a measure, a folder as a value, locks between processes,
// the cache outside of the checkout.
//
// Nothing that cleave does in production imports these packages; the one command that does is
// `cleave lab`.
package lab
