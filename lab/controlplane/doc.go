// Package controlplane runs the Kubernetes for a node: etcd, a real API server and a real kubelet,
// each as a private process, without scheduler and controllers. Pods are created with their node's
// name set.
//
// They use the kubelet's fixed paths, so a program that uses this package has to run in its own
// namespaces (lab/namespaces). It is for `cleave lab` and tests; lab/kube adds client-go's typed
// clients, which the shipped program does without. It needs root.
package controlplane
