// Package crio is mode crio: cleave answers a kubelet that takes it for CRI-O, so that an
// unmodified kubelet sees images and writable layers on disks of their own. [Mode] has the parts
// and adds them to the proxy; [Reporter] decides which disks are reported to the kubelet, remembers
// the answer, and checks that the kubelet asked at all. proxy/criocompat has the protocol.
//
// It knows the node by its [node.State].
package crio
