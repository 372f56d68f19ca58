package gateway

import "slices"

// Subcommands of cleave in the chart's pod with proxy: false. DaemonCommand is what it runs, and OnNodeCommand runs another
// one there with the node's root.
const DaemonCommand, OnNodeCommand = "serve-pod", "on-node"

// RunsOnNode says whether a subcommand needs [OnNodeCommand], because it reads the node itself instead of asking the daemon.
func RunsOnNode(command string) bool {
	return slices.Contains([]string{"du", "images", "orphans", "doctor"}, command)
}
