package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/top"
)

// run runs a command line and returns what it printed.
func run(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cmd := root()
	var out strings.Builder
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetArgs(args)
	err := cmd.ExecuteContext(t.Context())
	return out.String(), err
}

// mustRun is run for a command line that has to succeed.
func mustRun(t *testing.T, args ...string) string {
	t.Helper()
	out, err := run(t, args...)
	if err != nil {
		t.Fatal(args, err)
	}
	return out
}

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config.yaml")
	write(t, path, "%s", text)
	return path
}

// TestInterruptEndsReading: a file may be a pipe without a writer.
func TestInterruptEndsReading(t *testing.T) {
	t.Parallel()
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"explain", pipe}, {"replay", pipe}, {"timeline", pipe}} {
		t.Run(args[0], func(t *testing.T) {
			t.Parallel()
			ctx, interrupt := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer interrupt()
			cmd := root()
			cmd.SetOut(io.Discard)
			cmd.SetErr(io.Discard)
			cmd.SetArgs(args)
			if err := cmd.ExecuteContext(ctx); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("it ended with %v", err)
			}
		})
	}
	// The pipe has no writer: it is an empty scenario.
	if _, err := run(t, "simulate", pipe); err == nil {
		t.Error("a pipe without a writer is a scenario")
	}
	t.Cleanup(func() { // releases the abandoned readers, after the parallel subtests
		f, err := os.OpenFile(pipe, os.O_RDWR, 0)
		if err == nil {
			err = f.Close()
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// TestFlagsOverrideTheFile: each flag alone changes the effective configuration in its one field,
// against a file with another value.
func TestFlagsOverrideTheFile(t *testing.T) {
	t.Parallel()
	file := writeConfig(t, `version: 1
mode: observe
runtime: {endpoint: /file/runtime.sock}
listen: {endpoint: /file/listen.sock}
control: {endpoint: /file/control.sock}
stateDir: /file/state
log: {level: warn, format: console}
`)
	base, err := config.Load(file)
	if err != nil {
		t.Fatal(err)
	}
	cases := []struct {
		flag, value string
		change      func(*config.Config)
	}{
		{"", "", func(*config.Config) {}},
		{"runtime-endpoint", "unix:///flag.sock", func(c *config.Config) { c.Runtime.Endpoint = "/flag.sock" }},
		{"listen", "/flag.sock", func(c *config.Config) { c.Listen.Endpoint = "/flag.sock" }},
		{"control", "/flag.sock", func(c *config.Config) { c.Control.Endpoint = "/flag.sock" }},
		{"state-dir", "/flag", func(c *config.Config) { c.StateDir = "/flag" }},
		{"mode", "cri", func(c *config.Config) { c.Mode = config.ModeCRI }},
		{"log-level", "debug", func(c *config.Config) { c.Log.Level = "debug" }},
		{"log-format", "json", func(c *config.Config) { c.Log.Format = "json" }},
	}
	for _, tc := range cases {
		t.Run("--"+tc.flag, func(t *testing.T) {
			t.Parallel()
			args := []string{"config", "--config", file}
			if tc.flag != "" {
				args = append(args, "--"+tc.flag, tc.value)
			}
			out := mustRun(t, args...)
			got, err := config.Parse("output", []byte(out))
			if err != nil {
				t.Fatalf("the output is not a configuration: %v\n%s", err, out)
			}
			want := base
			tc.change(&want)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("effective configuration (-want +got):\n%s", diff)
			}
		})
	}
}

// TestFlagsAreValidated: the error of a bad value names its key, as for a file.
func TestFlagsAreValidated(t *testing.T) {
	t.Parallel()
	file := writeConfig(t, "version: 1\n")
	for _, tc := range []struct{ flag, value, want string }{
		{"--mode", "fast", "mode"},
		{"--state-dir", "relative", "stateDir"},
		{"--log-level", "loud", "log.level"},
		{"--log-format", "xml", "log.format"},
		{"--listen", "relative", "listen"},
		{"--control", "/run/cleave/cleave.sock", "control.endpoint"},
		{"--environment", "x", "unknown flag"},
	} {
		t.Run(tc.flag, func(t *testing.T) {
			t.Parallel()
			if out, err := run(t, "config", "--config", file, tc.flag, tc.value); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v with output %q, want an error about %s", err, out, tc.want)
			}
		})
	}
}

// fullDaemon answers for a full disk, on which it has counted garbage while it keeps the images "base:*".
func fullDaemon(t *testing.T) (socket string) {
	t.Helper()
	fs := fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: 1}, Mountpoint: "/", CapacityBytes: 1 << 30}
	s := view.Status{
		Filesystems: []view.FilesystemStatus{{Disk: node.Disk{Filesystem: fs, Roles: []fsstats.Role{fsstats.NodeFS}}}},
		Prunable:    &fix.Prunable{Keep: []string{"base:*"}, Prunes: []fix.Prune{{Device: "8:1", Risk: finding.Safe, Amount: fix.Amount{Bytes: 1 << 29}}}},
	}
	s.AssessOlder(time.Now())
	return answering(t, map[string]any{api.StatusPath: s, api.TopPath: top.NodeOf(s, &node.State{}), api.ExplainPath: view.Explained{}})
}

func TestFixPromisesNoImageThatThePruneKeeps(t *testing.T) {
	t.Parallel()
	socket := fullDaemon(t)
	for keep, want := range map[string]string{"base:*": "# frees 512.0Mi", "app:*": "# shows what can be deleted"} {
		file := writeConfig(t, "version: 1\ncontrol: {endpoint: "+socket+"}\nimages: {keep: ['"+keep+"']}\n")
		if out := mustRun(t, "status", "--config", file); !strings.Contains(out, want) || strings.Count(out, "cleave prune") != 1 {
			t.Errorf("with %s kept: want one prune, with %q, in\n%s", keep, want, out)
		}
	}
}

// The output of `cleave lab shell -- cleave` is read outside the lab, where a plain prune acts on the machine.
func TestFixNamesTheLab(t *testing.T) {
	file := writeConfig(t, "version: 1\ncontrol: {endpoint: "+fullDaemon(t)+"}\n")
	t.Setenv("CLEAVE_LAB", filepath.Dir(file))
	t.Setenv("CLEAVE_CONFIG", file)
	if out, want := mustRun(t, "status"), "cleave prune --yes --config "+file; !strings.Contains(out, want) {
		t.Errorf("want %q in\n%s", want, out)
	}
}

// A pasted prune has to keep what the user's configuration keeps, and to act on the runtime that was looked at.
func TestFixHasTheUsersFlags(t *testing.T) {
	t.Parallel()
	socket, dir := fullDaemon(t), t.TempDir()
	file, runtime := filepath.Join(dir, "my config"), "unix://"+filepath.Join(dir, "r")
	write(t, file, "version: 1\ncontrol: {endpoint: %s}\n", socket)
	want := "cleave prune --yes --config '" + file + "' --runtime-endpoint " + runtime + "    # frees"
	for _, command := range []string{"", "status --state-dir " + dir, "top", "explain"} {
		if out := mustRun(t, append(strings.Fields(command), "--config", file, "--runtime-endpoint", runtime)...); !strings.Contains(out, want) {
			t.Errorf("cleave %s: want %q in\n%s", command, want, out)
		}
	}
}

// TestStatusOutput: -o json is the control socket's answer with the advice, and text is the readable form.
func TestStatusOutput(t *testing.T) {
	t.Parallel()
	total := uint64(10)
	fs := fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: 1}, Source: "/dev/sda1", Type: "ext4", Mountpoint: "/", CapacityBytes: 1 << 30, InodesTotal: &total, InodesFree: &total}
	want := view.Status{
		Version: "1.2.3", Mode: "cri", PID: 42, Listen: "unix:///l.sock",
		Runtime:     view.RuntimeStatus{Endpoint: "unix:///r.sock", Name: "containerd", Version: "v2.4.2"},
		Roles:       []fsstats.Place{{Role: fsstats.NodeFS, Reported: "/", Filesystem: fs}},
		Filesystems: []view.FilesystemStatus{{Disk: node.Disk{Filesystem: fs, Roles: []fsstats.Role{fsstats.NodeFS}, Account: node.Account{Classes: []node.ClassUsage{{Class: "images", Bytes: 1}}}}}},
	}
	want.AssessOlder(time.Now())
	socket := answering(t, map[string]any{api.StatusPath: want})
	file := writeConfig(t, "version: 1\n")
	out := mustRun(t, "status", "--config", file, "--control", socket, "-o", "json")
	var got view.Status
	decoder := json.NewDecoder(strings.NewReader(out))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&got); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	want = ask.WithFixFor(ask.FlaggedPeer{Flags: []string{"--config", file, "--control", "unix://" + socket}}, want)
	if diff := cmp.Diff(want, got, cmpopts.IgnoreUnexported(view.Status{}, finding.Step{})); diff != "" {
		t.Errorf("status (-want +got):\n%s", diff)
	}
	if out, err := run(t, "status", "--config", file, "--control", socket); err != nil || !strings.Contains(out, "\n/dev/sda1 ") || strings.Contains(out, "pid 42") {
		t.Errorf("the short form: %v\n%s", err, out)
	}
	out, err := run(t, "status", "--all", "--config", file, "--control", socket)
	if err != nil || !strings.Contains(out, "pid 42") || !strings.Contains(out, "v2.4.2") {
		t.Errorf("for people: %v\n%s", err, out)
	}
}

// TestDoctorOutput: without a runtime some checks fail, which the exit code says; both formats have
// the same results.
func TestDoctorOutput(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := writeConfig(t, "version: 1\n")
	args := []string{
		"doctor", "--config", file, "--runtime-endpoint", filepath.Join(dir, "r"),
		"--listen", filepath.Join(dir, "l"), "--control", filepath.Join(dir, "c"),
	}
	out, err := run(t, append(args, "-o", "json")...)
	if err == nil || !strings.Contains(err.Error(), "at least one check failed") {
		t.Errorf("error %v, want one that says that a check failed", err)
	}
	var results []doctor.Result
	if err := json.Unmarshal([]byte(out), &results); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	levels := map[string]doctor.Level{}
	for _, r := range results {
		levels[r.Check] = r.Level
		if (r.Level == doctor.Pass || r.Level == doctor.Skip) != (r.Remedy == "") || r.Reason == "" {
			t.Errorf("%+v: what is not good has a remedy", r)
		}
	}
	if levels["runtime socket"] != doctor.Fail || levels["cleave socket"] != doctor.Warn {
		t.Errorf("levels %v", levels)
	}
	if strings.Count(out, `"fail"`) != 1 || !strings.Contains(out, "6 checks skipped: the container runtime is not running") || strings.Contains(out, "rpc error") {
		t.Errorf("one cause has more than one failure:\n%s", out)
	}
	text, err := run(t, args...)
	if err == nil {
		t.Error("for people it went well")
	}
	levels["kubelet"] = "" // one may start or end on this machine between the two runs
	for check, level := range levels {
		if !strings.Contains(text, string(level)+"  "+check) {
			t.Errorf("for people there is no %s of %s:\n%s", level, check, text)
		}
	}
}

// TestUnknownOutput: an unknown format is refused before any process is asked.
func TestUnknownOutput(t *testing.T) {
	t.Parallel()
	file := writeConfig(t, "version: 1\n")
	for _, command := range []string{"status", "doctor"} {
		if _, err := run(t, command, "--config", file, "-o", "xml"); err == nil || !strings.Contains(err.Error(), "choose text, json or yaml") {
			t.Errorf("%s: %v", command, err)
		}
	}
}

// TestPassthroughValidatesOnlyItsSettings: an invalid value for a setting that a pass-through
// ignores is not an error.
func TestPassthroughValidatesOnlyItsSettings(t *testing.T) {
	t.Parallel()
	s := settingsFlags(&cobra.Command{})
	if err := s.flags.Parse([]string{"--mode", "crio", "--state-dir", "relative", "--listen", "/run/cleave/control.sock"}); err != nil {
		t.Fatal(err)
	}
	cfg, err := s.loadPassthrough()
	if err != nil || cfg.Listen.Endpoint != "/run/cleave/control.sock" {
		t.Errorf("got %v, %v", cfg.Listen.Endpoint, err)
	}
	if err := s.flags.Parse([]string{"--log-level", "loud"}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.loadPassthrough(); err == nil || !strings.Contains(err.Error(), "log.level") {
		t.Errorf("a bad log level: %v", err)
	}
}
