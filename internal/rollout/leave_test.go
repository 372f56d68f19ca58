package rollout

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// TestLeave: the pod without the proxy starts only once the chart's install is gone, and touches no other node.
func TestLeave(t *testing.T) {
	t.Parallel()
	attemptOf := func(f *fake, program string) { f.stays(program, Spec{}, time.Second) }
	staged := func(f *fake) {
		if err := f.newPod(f.t.Context(), "v1", Spec{}).stage(f.t.Context()); err != nil {
			f.t.Fatal(err)
		}
	}
	underWay := func(f *fake) {
		staged(f)
		if err := (attempt{Of: "an earlier pod", State: running}).write(f.dir); err != nil {
			f.t.Fatal(err)
		}
	}
	for name, tc := range map[string]struct {
		before      func(*fake)
		did, states string
	}{
		"a new node":             {before: func(*fake) {}},
		"unfit":                  {before: func(f *fake) { f.refusal = unchanged{unfit, errors.New("read-only")}; attemptOf(f, "v1") }},
		"installed by hand":      {before: func(f *fake) { f.isOn = true; attemptOf(f, "v1") }},
		"rolled back":            {before: func(f *fake) { attemptOf(f, "bad") }},
		"queued":                 {staged, "free", "Done"},
		"queued after a failure": {func(f *fake) { attemptOf(f, "bad"); staged(f) }, "", "Done"},
		"under way":              {underWay, "install v1, free, take, uninstall, free", "Changing Done"},
		"installed":              {func(f *fake) { attemptOf(f, "v1") }, "take, uninstall, free", "Changing Done"},
		"pods are in the way":    {func(f *fake) { attemptOf(f, "v1"); f.inUse = true }, "take, free, take, free", "Changing Blocked"},
		"the uninstall fails":    {func(f *fake) { attemptOf(f, "v1"); f.stuck = true }, "take, uninstall, stop", "Changing Failed"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t)
				tc.before(f)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				p, all := f.newPod(ctx, "v1", Spec{Uninstall: true}), []string{}
				p.report = func(_ context.Context, s gateway.Rollout) { all = append(all, string(s.State)) }
				if hasToLeave(f.dir) {
					if err := p.leave(ctx); (err != nil) != f.isOn || hasToLeave(f.dir) != f.isOn {
						t.Errorf("it ended with %v; cleave is installed: %t; something is left to do: %t", err, f.isOn, hasToLeave(f.dir))
					}
				}
				if did, states := strings.Join(f.did, ", "), strings.Join(slices.Compact(all), " "); did != tc.did || states != tc.states {
					t.Errorf("it did %q in the states %q, want %q and %q", did, states, tc.did, tc.states)
				}
			})
		})
	}
}
