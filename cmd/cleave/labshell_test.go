package main

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// admit takes a command line up to the point where the command would begin its work.
func admit(t *testing.T, line string) (*cobra.Command, error) {
	t.Helper()
	top, ran := root(), false
	cmd, _, err := top.Find(strings.Fields(line))
	if err != nil {
		t.Fatal(err)
	}
	cmd.RunE = func(*cobra.Command, []string) error { ran = true; return nil }
	top.SetArgs(strings.Fields(line))
	if err = top.ExecuteContext(t.Context()); ran != (err == nil) {
		t.Fatalf("it ran: %t, with the error %v", ran, err)
	}
	return cmd, err
}

// Someone who tries `cleave install --yes` in a lab must not have the machine's kubelet restarted.
func TestLabShellRefusesToChangeTheMachine(t *testing.T) {
	for line, refused := range map[string]bool{
		"install --yes":                             true,
		"install --offline --yes":                   true,
		"install --yes --config /lab/config.yaml":   true,
		"uninstall --yes --purge":                   true,
		"bypass":                                    true,
		"containerd-config --write":                 true,
		"containerd-config --remove":                true,
		"prune --yes --include journals":            true,
		"prune --include rotated-logs,host-logs":    true,
		"prune --include core-dumps":                true,
		"rollout --apply":                           true,
		gateway.DaemonCommand:                       true,
		gateway.PruneCommand:                        true,
		"serve --passthrough":                       true,
		"serve --passthrough --listen /a":           true,
		"serve --passthrough --runtime-endpoint /b": true,

		"serve --passthrough --listen /a --runtime-endpoint /b": false,
		"serve":                              false,
		"prune --yes":                        false,
		"prune --yes --include rotated-logs": false,
		"gc":                                 false,
		"pause":                              false,
		"handover":                           false,
		"snapshotter confirm":                false,
		"view --address localhost:0":         false,
		"lab down":                           false,
	} {
		t.Run(line, func(t *testing.T) {
			t.Setenv("CLEAVE_LAB", t.TempDir())
			if _, err := admit(t, line); (err != nil) != refused || refused && !strings.Contains(err.Error(), "not on the lab") {
				t.Errorf("in a lab's shell: %v, want refused: %t", err, refused)
			}
			for _, outside := range []string{"", "all"} { // `make lab-all` sets the second
				t.Setenv("CLEAVE_LAB", outside)
				if _, err := admit(t, line); err != nil {
					t.Errorf("with CLEAVE_LAB=%s: %v", outside, err)
				}
			}
		})
	}
}

// A new command fails this test until it is allowed in stayInLab, or listed here.
func TestLabShellRefusesUnlistedCommands(t *testing.T) {
	t.Setenv("CLEAVE_LAB", t.TempDir())
	top := root()
	top.InitDefaultHelpCmd()
	top.InitDefaultCompletionCmd()
	added := &cobra.Command{Use: "new", Run: func(*cobra.Command, []string) {}}
	added.AddCommand(&cobra.Command{Use: "status", Run: added.Run})
	top.AddCommand(added)
	var refused []string
	for todo := []*cobra.Command{top}; len(todo) > 0; todo = append(todo[1:], todo[0].Commands()...) {
		if cmd := todo[0]; cmd.Runnable() && stayInLab(cmd) != nil {
			refused = append(refused, strings.TrimPrefix(cmd.CommandPath(), "cleave "))
		}
	}
	slices.Sort(refused)
	want := []string{"bypass", "containerd-config", "debug-pod", "debug-prune", "gateway", "install", "mount-disks", "new", "new status", "on-node", "rollout", "serve-pod", "uninstall"}
	if diff := cmp.Diff(want, refused); diff != "" {
		t.Errorf("refused (-want +got):\n%s", diff)
	}
	mustRun(t, cobra.ShellCompNoDescRequestCmd, "sta") // cobra adds this command only when it is called
}

// A shell may outlive its lab. The defaults would then lead a prune to the machine's containerd.
func TestLabShellNeverFallsBackToDefaults(t *testing.T) {
	file := writeConfig(t, "version: 1\nstateDir: /lab/state\n")
	t.Setenv("CLEAVE_LAB", filepath.Dir(file))
	t.Setenv("CLEAVE_CONFIG", file)
	s := settingsFlags(&cobra.Command{})
	if cfg, err := s.load(); err != nil || cfg.StateDir != "/lab/state" {
		t.Errorf("with the lab: the state is in %s, %v", cfg.StateDir, err)
	}
	t.Setenv("CLEAVE_CONFIG", file+".gone")
	if _, err := s.load(); !errors.Is(err, config.ErrMissing) {
		t.Errorf("after the lab: got %v, want %v", err, config.ErrMissing)
	}
}

func TestLabShellHasItsOwnViewSocket(t *testing.T) {
	for _, tc := range []struct{ name, lab, line, want string }{
		{"in a lab", "/lab", "view", "/lab/view.sock"},
		{"named", "/lab", "view --socket /other", "/other"},
		{"outside", "", "view", gateway.DefaultSocket},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Setenv("CLEAVE_LAB", tc.lab)
			cmd, err := admit(t, tc.line)
			if got := cmd.Flag("socket").Value.String(); err != nil || got != tc.want {
				t.Errorf("got %s, %v, want %s", got, err, tc.want)
			}
		})
	}
}
