// Package report reports the state of this node's disks to the cluster: events on pods, on their
// controllers and on the node, a condition of the node for each filesystem, and a taint that keeps
// new pods away. It imports nothing of this module.
//
// Nothing waits for it, and nothing depends on it: failed reports are counted.
package report
