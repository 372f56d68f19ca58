package kubectl

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/gateway"
	"github.com/cleave-cri/cleave/internal/shell"
)

// The form of a verdict. A node sends it as text, since its cleave may be older or newer than the plugin.
const (
	lookPrefix, fixPrefix, indent = "LOOK   ", "FIX    ", "       "
	commandGap, onTheNode         = "    ", "on the node: "
	// shellWord matches a word as shell.Quote writes it, and shellCommand several.
	shellWord    = `(?:'[^']*'|\\.|[^ '\\])+`
	shellCommand = shellWord + `(?: ` + shellWord + `)*`
)

var (
	// lookLine finds a verdict's next commands, and lookCommand each of them.
	lookLine    = regexp.MustCompile(`(?m)^` + lookPrefix + `.*$`)
	lookCommand = regexp.MustCompile(shellCommand)
	// fixLines finds its remedies, and fixStep the command and the comment of one.
	fixLines = regexp.MustCompile(`(?m)^` + fixPrefix + `.*(?:\n` + indent + `.*)*$`)
	fixStep  = regexp.MustCompile(`^(` + shellCommand + `)` + commandGap + `(# .*)$`)
	// ofPod matches the commands about a pod, as opposed to a path.
	ofPod = regexp.MustCompile(`^cleave (du|explain) \w`)
)

// fromAfar rewrites the commands of the verdict from a pod for where the plugin runs.
func (c *Cluster) fromAfar(from corev1.Pod, verdict string) string {
	verdict = lookLine.ReplaceAllStringFunc(verdict, func(line string) string { return c.look(from, line) })
	return fixLines.ReplaceAllStringFunc(verdict, func(lines string) string { return c.fix(from, lines) })
}

// look has first the commands that work from here, then those to run on the node.
func (c *Cluster) look(from corev1.Pod, line string) string {
	var own, others, lines []string
	for _, command := range lookCommand.FindAllString(strings.TrimPrefix(line, lookPrefix), -1) {
		if here, ok := c.fromHere(from, command); ok {
			own = append(own, here)
		} else {
			others = append(others, command)
		}
	}
	if len(own) > 0 {
		lines = append(lines, strings.Join(own, commandGap))
	}
	if len(others) > 0 {
		lines = append(lines, onTheNode+strings.Join(others, commandGap))
	}
	return lookPrefix + strings.Join(lines, "\n"+indent)
}

// fix keeps the order of the steps, and those that have no command as they are.
func (c *Cluster) fix(from corev1.Pod, lines string) string {
	steps := strings.Split(strings.TrimPrefix(lines, fixPrefix), "\n"+indent)
	for i, step := range steps {
		if parts := fixStep.FindStringSubmatch(step); parts != nil && step[0] != '#' {
			command, ok := c.fromHere(from, parts[1])
			if !ok {
				command = onTheNode + parts[1]
			}
			steps[i] = command + commandGap + parts[2]
		}
	}
	return fixPrefix + strings.Join(steps, "\n"+indent)
}

// fromHere is the command that does from here what another does on a node, if there is one.
func (c *Cluster) fromHere(from corev1.Pod, command string) (string, bool) {
	if flags, ok := strings.CutPrefix(command, "cleave prune"); ok {
		return c.command("prune " + shell.Quote(from.Spec.NodeName) + flags), true
	}
	if ofPod.MatchString(command) {
		return c.command(strings.TrimPrefix(command, "cleave ")), true
	}
	if args, ok := strings.CutPrefix(command, "cleave "); ok && daemonContainer(from) != "" {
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
