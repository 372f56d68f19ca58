package cluster_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/kubeadm"
)

const (
	// diskBytes costs the host next to nothing: what fills the disks is allocated, never written.
	diskBytes = 8 << 30
	// thresholdPercent is the kubelet's default for imagefs.available, the first that one disk meets.
	thresholdPercent = 15
	// stepBytes is what a writer takes in a second. The kubelet looks every 10 s, so a disk is far
	// from full when it does.
	stepBytes = 32 << 20
	// stepsToThreshold is how long a writer writes until the threshold is met: long enough for the
	// kubelet to have measured it.
	stepsToThreshold = 16
	// mostSteps ends the growth of a writer that is not evicted, while others can still write.
	mostSteps = stepsToThreshold + 30

	// warmUp is how long a new cleave observes before it deletes images, and some seconds.
	warmUp = 2*time.Minute + 5*time.Second
	// joinsAtOnce keeps the host responsive while the nodes of a pool join.
	joinsAtOnce = 2
)

// A pool has nodes of one kind, each for one play at a time. They join when they are first needed.
// Every play has owners of its own, so what cleave holds against an evicted one does not reach the
// next.
type pool struct {
	cluster *kubeadm.Cluster
	name    string
	// cleave is the program to install; empty for none.
	cleave string
	// free has the nodes that no play uses, and nil for each that may still join.
	free    chan *kubeadm.Node
	joining chan struct{}
	joined  atomic.Int32
}

func newPool(c *kubeadm.Cluster, name, cleave string, size int) *pool {
	p := &pool{cluster: c, name: name, cleave: cleave, free: make(chan *kubeadm.Node, size), joining: make(chan struct{}, joinsAtOnce)}
	for range size {
		p.free <- nil
	}
	return p
}

// take waits for a node. The caller calls giveBack, also after an error.
func (p *pool) take(ctx context.Context) (*kubeadm.Node, error) {
	if node := <-p.free; node != nil {
		return node, nil
	}
	node, err := p.join(ctx)
	if err == nil && p.cleave != "" {
		<-time.After(warmUp)
	}
	return node, err
}

// giveBack frees a node. One that is not clean stays as it is, and another takes its place.
func (p *pool) giveBack(node *kubeadm.Node, clean bool) {
	if !clean {
		node = nil
	}
	p.free <- node
}

// join adds a node whose disk is stepsToThreshold above the threshold.
func (p *pool) join(ctx context.Context) (*kubeadm.Node, error) {
	p.joining <- struct{}{}
	defer func() { <-p.joining }()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	node, err := p.cluster.Join(ctx, kubeadm.NodeOptions{Name: fmt.Sprint(p.name, p.joined.Add(1)), RootBytes: diskBytes})
	if err != nil {
		return nil, err
	}
	steps, err := stepsLeft(node)
	if err != nil {
		return nil, err
	}
	ballast := (steps - stepsToThreshold) * stepBytes
	if p.cleave != "" {
		ballast -= 2 * stepBytes // for its program and its state
	}
	if _, err := node.Run(ctx, "fallocate", "--length", fmt.Sprint(ballast), "/var/ballast"); err != nil || p.cleave == "" {
		return node, err
	}
	return node, node.InstallCleave(ctx, p.cleave, cluster.Config)
}

// stepsLeft is how many steps a node's disk is above the threshold.
func stepsLeft(node *kubeadm.Node) (int64, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(node.Path("/"), &s); err != nil {
		return 0, fmt.Errorf("measure the disk of %s: %w", node.Name, err)
	}
	return (int64(s.Bavail) - int64(s.Blocks)*thresholdPercent/100) * s.Bsize / stepBytes, nil
}
