package testnode

import (
	"context"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/node"
)

// Command is a command of a cleave's program, with its configuration.
func Command(ctx context.Context, c *node.Cleave, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, c.Binary(), slices.Concat(args, []string{"--config", c.ConfigFile()})...)
}

// Output runs a [Command] and returns all that it prints.
func Output(ctx context.Context, c *node.Cleave, args ...string) (string, error) {
	out, err := Command(ctx, c, args...).CombinedOutput()
	return string(out), err
}

// Prints waits until a [Command] succeeds with output that matches a pattern.
func Prints(ctx context.Context, t testing.TB, c *node.Cleave, pattern string, args ...string) {
	t.Helper()
	want := regexp.MustCompile(pattern)
	for {
		out, err := Output(t.Context(), c, args...) // not ctx, which would cut off the last output
		if err == nil && want.MatchString(out) {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("cleave %s does not print %s (%v):\n%s", args, pattern, err, out)
		case <-time.After(500 * time.Millisecond): // each try starts a program
		}
	}
}

// Status asks a cleave for its status.
func Status(ctx context.Context, t testing.TB, c *node.Cleave) view.Status {
	t.Helper()
	s, err := c.Status(ctx)
	Must(t, err)
	return s
}

// NoRace fails the test if the race detector has written to a log.
func NoRace(t testing.TB, log string) {
	t.Helper()
	text, err := os.ReadFile(log)
	if err != nil {
		t.Error(err)
	}
	if _, race, found := strings.Cut(string(text), "WARNING: DATA RACE"); found {
		t.Errorf("data race, in %s:\n%s", log, race)
	}
}
