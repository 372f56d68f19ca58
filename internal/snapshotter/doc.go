// Package snapshotter is the process of the split snapshotter: it serves
// snapshot/split to containerd on a unix socket, identifies that containerd,
// and answers `cleave snapshotter status`. The snapshotter itself is in
// snapshot/split and knows neither sockets nor containerd.
package snapshotter
