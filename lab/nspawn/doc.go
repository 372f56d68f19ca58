// Package nspawn boots machines with a real systemd as PID 1 under systemd-nspawn: at the speed of
// the host, in about a second, and many side by side. They share the host's kernel, so what that
// lacks needs lab/guest.
//
// [Root] makes the root filesystem once and keeps it in the cache. [Boot] copies it to a disk of the
// machine's own and starts it. A machine has its own cgroups and a network with no way out: only a
// loopback, or also an interface in a [Network] with other machines. The host's sysctls are
// read-only in it; those that a kubelet insists on are plain files with the values that it wants.
// runc works in it, if containerd has restrict_oom_score_adj set. Its /dev has no block devices.
//
// It needs root, the packages that `go run ./integration/toolchain deps nspawn` installs, and a lab
// run, which removes the machines whatever happens to the test.
package nspawn
