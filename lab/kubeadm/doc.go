// Package kubeadm makes a cluster as its users do: kubeadm init and kubeadm join, on machines of
// lab/nspawn with containerd and the kubelet as units. etcd, the API server, the controller manager
// and the scheduler are static pods, from images that are made of the programs.
//
// There is no DNS and no kube-proxy. Pods reach the nodes, the pods of their own node, and the API
// server by its service. Images come from a registry in this process; nothing reaches further.
//
// For the integration tests. It needs what lab/nspawn needs.
package kubeadm
