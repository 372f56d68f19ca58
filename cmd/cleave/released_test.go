package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/strict"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/lastlogs"
	"github.com/cleave-cri/cleave/internal/evict/shadow"
	"github.com/cleave-cri/cleave/internal/garbage/orphans"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/top"
	"github.com/cleave-cri/cleave/kube/allocatable"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/scenarionode"
	"github.com/cleave-cri/cleave/released"
	"github.com/cleave-cri/cleave/simulate"
)

// asProgram makes the test program act as cleave, for its exit codes.
const asProgram = "CLEAVE_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// everyCommand calls visit for each command below cmd, including hidden ones, with all names that
// scripts may use.
func everyCommand(cmd *cobra.Command, names []string, visit func(c *cobra.Command, names []string)) {
	for _, c := range cmd.Commands() {
		if c.Name() == "help" || c.Name() == "completion" {
			continue
		}
		var all []string
		for _, before := range names {
			for _, name := range append([]string{c.Name()}, c.Aliases...) {
				all = append(all, before+" "+name)
			}
		}
		visit(c, all)
		everyCommand(c, all, visit)
	}
}

// TestReleasedCommands: existing scripts keep working.
func TestReleasedCommands(t *testing.T) {
	t.Parallel()
	var lines []string
	everyCommand(root(), []string{"cleave"}, func(c *cobra.Command, names []string) {
		for _, name := range names {
			lines = append(lines, name)
			c.LocalFlags().VisitAll(func(f *pflag.Flag) {
				lines = append(lines, fmt.Sprintf("%s --%s %s", name, f.Name, f.Value.Type()))
				if f.Shorthand != "" {
					lines = append(lines, fmt.Sprintf("%s -%s", name, f.Shorthand))
				}
			})
		}
	})
	released.Check(t, "commands", "keep the old name as an alias of the command, or as a flag that is marked deprecated", lines)
}

// TestReleasedExitCodes runs the program itself.
func TestReleasedExitCodes(t *testing.T) {
	t.Parallel()
	const scenarioText = "version: 1\nlasts: 1m\nfilesystems: {root: {size: 1Gi}}\nexpect: {cleave: {evictionsAtLeast: %d}}\n"
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		write(t, path, "%s", text)
		return path
	}
	good, bad := file("good.yaml", fmt.Sprintf(scenarioText, 0)), file("bad.yaml", fmt.Sprintf(scenarioText, 1))
	absent := filepath.Join(dir, "absent")
	var lines []string
	for _, tc := range []struct {
		name string
		args []string
	}{
		{"done", []string{"version"}},
		{"an unknown command", []string{"nothing"}},
		{"an unknown flag", []string{"version", "--nothing"}},
		{"a configuration that is wrong", []string{"config", "--config", file("config.yaml", "version: 1\nnothing: 1\n")}},
		{"status while cleave does not run", []string{"status", "--control", absent}},
		{"doctor with a check that fails", []string{"doctor", "--runtime-endpoint", absent, "--listen", absent + ".l", "--control", absent + ".c"}},
		{"simulate with what the file expects", []string{"simulate", good}},
		{"simulate with something else", []string{"simulate", bad}},
		{"explain without such a file or pod", []string{"explain", absent, "--control", absent}},
	} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], tc.args...)
		cmd.Env = append(os.Environ(), asProgram+"=1")
		err := cmd.Run()
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			t.Fatal(err)
		}
		lines = append(lines, fmt.Sprintf("%s: %d", tc.name, cmd.ProcessState.ExitCode()))
	}
	released.Check(t, "exits", "scripts go by the code: keep it", lines)
}

// answers are the values that commands write as JSON, by the command's path.
var answers = map[string]any{
	"cleave allocatable":        allocatable.Report{},
	"cleave doctor":             []doctor.Result{},
	"cleave du":                 du.Report{},
	"cleave gc":                 view.Collected{},
	"cleave prune":              prune.Plan{},
	"cleave images":             store.Images{},
	"cleave orphans":            orphans.List{},
	"cleave plan":               view.Plan{},
	"cleave pause":              evict.Paused{},
	"cleave resume":             evict.Paused{},
	"cleave requests":           view.Requests{},
	"cleave simulate":           []simulate.Outcome{},
	"cleave snapshotter check":  snapshotter.Examination{},
	"cleave snapshotter status": snapshotter.Status{},
	"cleave lab ls":             scenarionode.Labs{},
	"cleave lab run":            []scenario.Example{},
	"cleave explain":            view.Explained{},
	"cleave status":             view.Status{},
	"cleave timeline":           shadow.Timeline{},
	"cleave timeline --logs":    lastlogs.Logs{},
	"cleave top":                top.View{},
}

// TestReleasedAnswers: the JSON keys that programs read still exist.
func TestReleasedAnswers(t *testing.T) {
	t.Parallel()
	everyCommand(root(), []string{"cleave"}, func(c *cobra.Command, names []string) {
		if _, ok := answers[names[0]]; !ok && (c.LocalFlags().Lookup("output") != nil || c.LocalFlags().Lookup("json") != nil) {
			t.Errorf("%s writes JSON, and the test does not know what", names[0])
		}
	})
	var lines []string
	for command, value := range answers {
		for _, key := range released.Keys(value) {
			// JSON has these as a list of texts, which internal/view tests.
			lines = append(lines, command+": "+strings.Replace(key, " view.Thresholds", "[] string", 1))
		}
	}
	released.Check(t, "json", "write the old key too", lines)
}

// TestReleasedConfiguration: an existing configuration file keeps its meaning, including its
// defaults.
func TestReleasedConfiguration(t *testing.T) {
	t.Parallel()
	var document yaml.Node
	if err := yaml.Unmarshal(config.Example(), &document); err != nil {
		t.Fatal(err)
	}
	var lines []string
	var walk func(n *yaml.Node, path string)
	walk = func(n *yaml.Node, path string) {
		switch n.Kind {
		case yaml.MappingNode:
			for i := 0; i < len(n.Content); i += 2 {
				walk(n.Content[i+1], strict.Join(path, n.Content[i].Value))
			}
		case yaml.SequenceNode:
			var values []string
			for _, e := range n.Content {
				values = append(values, e.Value)
			}
			lines = append(lines, fmt.Sprintf("%s = %q", path, values))
		default:
			lines = append(lines, fmt.Sprintf("%s = %s", path, n.Value))
		}
	}
	walk(document.Content[0], "")
	released.Check(t, "config", "read the old key too, and keep the default", lines)
}

// TestReleasedScenarios gets the valid keys from the reader itself, by using an unknown one.
func TestReleasedScenarios(t *testing.T) {
	t.Parallel()
	const unknown = "zzzzzzzzzzzzzzzzzzzz"
	const all = "../../lab/scenario/testdata/all.yaml"
	text, err := os.ReadFile(all)
	if err != nil {
		t.Fatal(err)
	}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		t.Fatal(err)
	}
	var lines []string
	var walk func(n *yaml.Node, path string)
	walk = func(n *yaml.Node, path string) {
		switch n.Kind {
		case yaml.SequenceNode:
			for _, e := range n.Content {
				walk(e, path+"[]")
			}
		case yaml.MappingNode:
			content := n.Content
			n.Content = append(slices.Clone(content), &yaml.Node{Kind: yaml.ScalarNode, Value: unknown}, &yaml.Node{Kind: yaml.ScalarNode, Value: "1"})
			keys, known := knownKeys(t, &document)
			n.Content = content
			for _, key := range keys {
				lines = append(lines, strict.Join(path, key))
			}
			for i := 0; i < len(content); i += 2 {
				name := "NAME"
				if known {
					name = content[i].Value
				}
				walk(content[i+1], strings.TrimPrefix(path+"."+name, "."))
			}
		}
	}
	walk(document.Content[0], "")
	slices.Sort(lines)
	released.Check(t, "scenario", "read the old key too", slices.Compact(lines))
}

// knownKeys are the keys that an error lists beside an unknown one; false where any name is a valid
// key.
func knownKeys(t *testing.T, document *yaml.Node) ([]string, bool) {
	t.Helper()
	text, err := yaml.Marshal(document)
	if err != nil {
		t.Fatal(err)
	}
	_, err = scenario.Parse("", text)
	var faults strict.Faults
	if !errors.As(err, &faults) {
		return nil, false
	}
	for _, f := range faults {
		if _, list, ok := strings.Cut(f.Message, "unknown key; there are "); ok {
			return strings.Split(list, ", "), true
		}
	}
	return nil, false
}
