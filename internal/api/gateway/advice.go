package gateway

import (
	"regexp"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// Advice turns the commands that a node suggests into those of a user of the plugin.
type Advice struct {
	// KubectlFlags and PluginFlags are the words that each command repeats. kubectl itself has only the first.
	KubectlFlags, PluginFlags []string

	Node string
	// Installed says that the node has the program.
	Installed bool
	// Container is empty unless the chart's pod has the program, as it does without the proxy.
	Namespace, Pod, Container string
}

var (
	// ofPod matches the commands about a pod, as opposed to a path.
	ofPod = regexp.MustCompile(`^(du|explain) \w`)
	// ofNode matches a command of cleave in a sentence, with the words around it that say that it is no advice for here.
	ofNode = regexp.MustCompile("(by )?`(cleave(?: [\\w ,./=-]+)?)`( (?:as root )?on (?:the |its )?node)?")
	// ofKubectl matches a command of kubectl in a sentence.
	ofKubectl = regexp.MustCompile("`kubectl\\s+(?:cleave|get|describe|logs|exec|delete)\\b[^`]*`")
	// ofPlugin matches the part of a command that the plugin parses. A sentence may be wrapped anywhere.
	ofPlugin = regexp.MustCompile(`^kubectl\s+cleave(?:\s+` + OnNodeCommand + `\s+\S+|(?s:.*))`)
	// flagHints are about flags that only the node's program has.
	flagHints = regexp.MustCompile(`, or name another control socket than \S+ with --control|; --state-dir names another folder|: run it on a Kubernetes node, .* needs no node`)
)

// Report rewrites all of a report. Commands to run on the node get a line of their own.
func (a Advice) Report(r Report) Report {
	out := Report{Rest: a.Text(r.Rest)}
	for _, line := range r.Verdict {
		var own, others []string
		for _, command := range line.Commands {
			if here, ok := a.fromHere(command); ok {
				own = append(own, a.Repeat(here))
			} else {
				others = append(others, command)
			}
		}
		if line.Text = a.Text(line.Text); len(own) > 0 || len(others) == 0 {
			line.Commands = own
			out.Verdict = append(out.Verdict, line)
			line = Line{}
		}
		if len(others) > 0 {
			others[0], line.Commands = a.place(others...)+": "+others[0], others
			out.Verdict = append(out.Verdict, line)
		}
	}
	return out
}

// Text rewrites the commands that stand in backquotes.
func (a Advice) Text(text string) string {
	return a.RepeatIn(ofNode.ReplaceAllStringFunc(flagHints.ReplaceAllString(text, ""), func(all string) string {
		parts := ofNode.FindStringSubmatch(all)
		switch here, ok := a.fromHere(parts[2]); {
		case parts[1] != "" || parts[3] != "" || parts[2] == "cleave":
			return all
		case parts[2] == "cleave serve":
			return "cleave's daemon"
		case ok:
			return "`" + here + "`"
		}
		return all + " (" + a.place(parts[2]) + ")"
	}))
}

// place says where to run commands that don't work from here.
func (a Advice) place(commands ...string) string {
	if !a.Installed && slices.ContainsFunc(commands, func(c string) bool { return strings.HasPrefix(c, "cleave ") }) {
		return "on the node, after copying cleave there"
	}
	return "on the node"
}

// fromHere is the command that does from here what another does on a node, if there is one.
func (a Advice) fromHere(command string) (string, bool) {
	const plugin = "kubectl cleave "
	args, ok := strings.CutPrefix(command, "cleave ")
	if !ok {
		return command, strings.HasPrefix(command, "kubectl ")
	}
	name, _, _ := strings.Cut(args, " ")
	node, flags := shell.Quote(a.Node), args[len(name):]
	exec := "-n " + shell.Quote(a.Namespace) + " " + shell.Quote(a.Pod) + " -c " + shell.Quote(a.Container) + " -- /cleave "
	switch {
	case name == "status":
		return plugin + node + flags, true
	case name == "prune":
		return plugin + "prune " + node + flags, true
	case args == "du":
		return plugin + "du POD", true
	case ofPod.MatchString(args):
		return plugin + args, true
	case a.Container != "" && name == "top":
		return "kubectl exec -it " + exec + args, true
	case name == "top", name == "view":
		return plugin + "view " + node, true
	case a.Installed || !slices.Contains(ReadingCommands(), name):
		return "", false
	case a.Container == "":
		return plugin + OnNodeCommand + " " + node + " -- " + args, true
	case RunsOnNode(name):
		exec += OnNodeCommand + " "
	}
	return "kubectl exec " + exec + args, true
}

// Repeat adds the user's flags to a command of kubectl or of the plugin.
func (a Advice) Repeat(command string) string {
	flags, at := a.flagsFor(command)
	return command[:at] + flags + command[at:]
}

// RepeatIn does that for the commands that stand in backquotes, unless they have them.
func (a Advice) RepeatIn(text string) string {
	return ofKubectl.ReplaceAllStringFunc(text, func(quoted string) string {
		command := strings.Trim(quoted, "`")
		if flags, _ := a.flagsFor(command); strings.Contains(command, flags) {
			return quoted
		}
		return "`" + a.Repeat(command) + "`"
	})
}

// flagsFor returns the flags that a command takes, and their place in it.
func (a Advice) flagsFor(command string) (flags string, at int) {
	if own := ofPlugin.FindString(command); own != "" {
		return Words(a.KubectlFlags) + Words(a.PluginFlags), len(own)
	}
	return Words(a.KubectlFlags), len("kubectl")
}

// Words quotes words for a shell, and puts a space before each.
func Words(words []string) (text string) {
	for _, word := range words {
		text += " " + shell.Quote(word)
	}
	return text
}
