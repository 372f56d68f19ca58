package kubectl

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// advice words the answers of a pod for where the plugin runs.
func (c *Cluster) advice(from corev1.Pod) gateway.Advice {
	return gateway.Advice{
		KubectlFlags: c.KubectlFlags, PluginFlags: c.PluginFlags,
		Node: from.Spec.NodeName, Namespace: from.Namespace, Pod: from.Name, Container: daemonContainer(from),
		Installed: from.Labels[nameLabel] != debugName && daemonContainer(from) == "",
	}
}

// command is one of this plugin, for copying.
func (c *Cluster) command(args string) string {
	return c.advice(corev1.Pod{}).Repeat("kubectl cleave " + args)
}

// quoted has a space before each word.
func quoted(words []string) string { return gateway.Words(words) }
