package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/internal/view"
)

func TestExplainRule(t *testing.T) {
	t.Parallel()
	absent := filepath.Join(t.TempDir(), "control.sock")
	running := answering(t, map[string]any{"/v1/explain": view.Explained{}})
	for _, tc := range []struct {
		name, argument, socket, want string
		fails                        bool
	}{
		{"a rule", "RANK-9", absent, "RANK-9: ", false},
		{"in small letters", "rank-9", absent, "RANK-9: ", false},
		{"a rule and no pod, with a running agent", "RANK-9", running, "RANK-9: ", false},
		{"a pod that is called like a rule", "log-1", running, "cleave's eviction order", false},
		{"no such rule", "UTF-8", running, "cleave explain --rules", true},
		{"no such rule in small letters", "utf-8", absent, "cleave explain --rules", true},
		{"all", "--rules", absent, "\nRANK-9: ", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			out, err := run(t, "explain", tc.argument, "--control", tc.socket)
			if err != nil {
				out += err.Error()
			}
			if (err != nil) != tc.fails || !strings.Contains(out, tc.want) {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}
