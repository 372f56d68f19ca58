package nspawn

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/namespaces"
)

const (
	subnet = "10.77.0."
	// hubAddress is the default route of a network's machines. It leads nowhere.
	hubAddress = subnet + "1"
	// maxMachines is what the subnet has room for.
	maxMachines = 253
)

// A Network connects machines with each other and with nothing else. It is a bridge in a network
// namespace of its own, from which Args and DialContext reach the machines.
type Network struct {
	*namespaces.Namespaces

	joined atomic.Int32
}

// NewNetwork makes a network without machines.
func NewNetwork(ctx context.Context, run *cleanup.Run) (*Network, error) {
	dir, err := os.MkdirTemp(run.Dir(), "network-")
	if err != nil {
		return nil, fmt.Errorf("make a network: %w", err)
	}
	hub, err := namespaces.New(filepath.Join(dir, "hub"))
	if err != nil {
		return nil, err
	}
	if err := ip(ctx, hub, "link add hub type bridge", "address add "+hubAddress+"/24 dev hub", "link set hub up"); err != nil {
		return nil, errors.Join(err, hub.Close())
	}
	return &Network{Namespaces: hub}, nil
}

// join gives a machine's namespace the interface eth0, and returns its address.
func (n *Network) join(ctx context.Context, machine *namespaces.Namespaces) (string, error) {
	number := n.joined.Add(1)
	if number > maxMachines {
		return "", fmt.Errorf("join the network: it has had %d machines, and has no address left", maxMachines)
	}
	address, port := fmt.Sprint(subnet, number+1), fmt.Sprint("port", number)
	if err := ip(ctx, n.Namespaces, "link add "+port+" type veth peer name eth0 netns "+machine.NetFile(), "link set "+port+" master hub up"); err != nil {
		return "", err
	}
	return address, ip(ctx, machine, "address add "+address+"/24 dev eth0", "link set eth0 up", "route add default via "+hubAddress)
}

// ip runs commands of ip(8) in a namespace.
func ip(ctx context.Context, in *namespaces.Namespaces, commands ...string) error {
	args := in.Args("ip", "-batch", "-")
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("set up the network with ip %q: %w: %s", commands, err, out)
	}
	return nil
}
