package kubectl

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/gateway"
	"github.com/cleave-cri/cleave/internal/shell"
)

// onTheNode stands before commands that don't work from here.
const onTheNode = "on the node: "

// ofPod matches the commands about a pod, as opposed to a path.
var ofPod = regexp.MustCompile(`^cleave (du|explain) \w`)

// fromAfar gives the report of a pod the commands for where the plugin runs. Those to run on the node get a line of their own.
func (c *Cluster) fromAfar(from corev1.Pod, r gateway.Report) gateway.Report {
	out := gateway.Report{Rest: r.Rest}
	for _, line := range r.Verdict {
		var own, others []string
		for _, command := range line.Commands {
			if here, ok := c.fromHere(from, command); ok {
				own = append(own, here)
			} else {
				others = append(others, command)
			}
		}
		if len(own) > 0 || len(others) == 0 {
			line.Commands = own
			out.Verdict = append(out.Verdict, line)
			line = gateway.Line{}
		}
		if len(others) > 0 {
			others[0], line.Commands = onTheNode+others[0], others
			out.Verdict = append(out.Verdict, line)
		}
	}
	return out
}

// fromHere is the command that does from here what another does on a node, if there is one.
func (c *Cluster) fromHere(from corev1.Pod, command string) (string, bool) {
	if flags, ok := strings.CutPrefix(command, "cleave prune"); ok {
		return c.command("prune " + shell.Quote(from.Spec.NodeName) + flags), true
	}
	if ofPod.MatchString(command) {
		return c.command(strings.TrimPrefix(command, "cleave ")), true
	}
	if args, ok := strings.CutPrefix(command, "cleave "); ok && daemonContainer(from) != "" && !strings.HasPrefix(args, "install ") {
		exec := []string{"exec", "-n", from.Namespace, from.Name, "-c", daemonContainer(from), "--", "/cleave"}
		if name, _, _ := strings.Cut(args, " "); gateway.RunsOnNode(name) {
			exec = append(exec, gateway.OnNodeCommand)
		} else if name == "top" {
			exec = slices.Insert(exec, 1, "-it")
		}
		command = "kubectl" + quoted(exec) + " " + args
	}
	if rest, ok := strings.CutPrefix(command, "kubectl "); ok {
		return "kubectl" + quoted(c.KubectlFlags) + " " + rest, true
	}
	return "", false
}

// command is one of this plugin, for copying.
func (c *Cluster) command(args string) string {
	return "kubectl cleave " + args + quoted(slices.Concat(c.KubectlFlags, c.PluginFlags))
}

// quoted has a space before each word.
func quoted(words []string) (text string) {
	for _, word := range words {
		text += " " + shell.Quote(word)
	}
	return text
}
