// Package criocompat imitates the parts of CRI-O that a kubelet uses: the
// kubelet's cAdvisor, which measures containers there, asks over HTTP on the
// CRI's socket for the places of images and containers and for a container's root
// (KSS-4, KSS-9), and it accepts only cgroups with certain names (KSS-6). The
// package separates the two protocols on the socket, answers the HTTP requests
// with data from internal/crio, and defines the names.
//
// criocompat/nriplugin gives containers these names, criocompat/podlabel marks
// sandboxes, criocompat/containers looks up containers. Only cleave itself may import these
// packages.
package criocompat
