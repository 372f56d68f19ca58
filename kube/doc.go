// Package kube is cleave's access to Kubernetes: the specifications of this node's pods, and the
// few calls that evict, report and taint.
//
// Pods come from up to three sources, each a loop that keeps a value ready: the API server
// ([Watch]), the kubelet's /pods ([KubeletPods]) and the folder of static pods ([Manifests]).
// [Merge] combines them into one [View], in which each pod has its age. What a source does not
// report is unknown; it is never 0.
//
// This package makes no decisions. The packages below it have the parts: evict carries out an
// eviction, report writes events, conditions and a taint, rights checks cleave's permissions,
// allocatable explains Node Allocatable. A pod's containers and volumes are those of engine, the
// only package of this module that kube imports.
//
// Facts about the API were read in Kubernetes v1.37.2. Names such as SYN-4 are rules of the kubelet
// (docs/rules.md).
package kube
