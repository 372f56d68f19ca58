// Package node knows the node: its filesystems, the kubelet's settings, its pods, and who uses how
// much of each disk. A [State] has all of that for one moment, and is immutable. An [Observer] keeps
// one current; a [Once] makes one without a daemon.
package node
