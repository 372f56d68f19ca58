// Package cadvisor contains only tests: it checks proxy/criocompat and internal/crio/rootbind with the
// code of the kubelet's own cAdvisor, unmodified: its client, which uses CRI-O's fixed socket, its
// handlers, which pick cgroups by name, and its walk of a writable layer.
package cadvisor
