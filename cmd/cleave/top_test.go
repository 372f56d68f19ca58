package main

import (
	"context"
	"encoding/json"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/top"
)

// answering serves a control socket with these answers.
func answering(t *testing.T, answers map[string]any) (socket string) {
	t.Helper()
	routes := map[string]api.Func{}
	for path, value := range answers {
		answer := api.Without(func(context.Context) (any, error) { return value, nil })
		routes["GET "+path], routes["POST "+path] = answer, answer
	}
	socket = filepath.Join(t.TempDir(), "control.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := api.Server(routes)
	ended := make(chan error, 1)
	go func() { ended <- api.Serve(server, l) }()
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return socket
}

// TestTopWithoutTerminal: output that is not a terminal gets tables, JSON or YAML, once and without
// cursor movements.
func TestTopWithoutTerminal(t *testing.T) {
	t.Parallel()
	frees := int64(1 << 30)
	socket := answering(t, map[string]any{
		"/v1/top": top.NodeOf(view.Status{
			Version: "1.2.3", Mode: "cri", Reclaim: &view.ReclaimStatus{},
			Filesystems: []view.FilesystemStatus{{Disk: node.Disk{
				Filesystem: fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: 1}, CapacityBytes: 4 << 30, AvailableBytes: 1 << 30, Mountpoint: "/"},
				Roles:      []fsstats.Role{fsstats.NodeFS},
			}}},
		}, &node.State{Accounts: map[fsstats.Device]node.Account{{Major: 8, Minor: 1}: {UnattributedBytes: 2 << 30}}}),
		"/v1/plan": view.Plan{{Signal: engine.NodeFSAvailable, Steps: []record.Step{
			{Kind: engine.UnusedImages, Items: []record.Item{{ID: "registry.example/web:1", Rule: "IGC-8", ExpectedBytes: &frees}}},
		}}},
	})
	text := mustRun(t, "top", "--control", socket)
	for _, want := range []string{"8:1     4.0Gi", "no owner", "registry.example/web:1", "! nothing was measured yet"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in:\n%s", want, text)
		}
	}
	if strings.Contains(text, "\x1b") {
		t.Errorf("it moves the cursor: %q", text)
	}
	text = mustRun(t, "top", "--control", socket, "-o", "json")
	var view top.View
	if err := json.Unmarshal([]byte(text), &view); err != nil || len(view.Filesystems) != 1 || len(view.Next) != 1 || *view.Next[0].ExpectedBytes != frees {
		t.Errorf("got %v from %s", err, text)
	}
	text, err := run(t, "top", "--control", socket, "-o", "yaml")
	var read map[string]any
	if err != nil || yaml.Unmarshal([]byte(text), &read) != nil || read["version"] != "1.2.3" {
		t.Errorf("got %v, %s", err, text)
	}
	if _, err := run(t, "top", "--control", socket, "-o", "xml"); err == nil {
		t.Error("no error for an output that there is not")
	}
	older := answering(t, map[string]any{"/v1/status": map[string]string{"version": "1.0.0"}})
	if text, err := run(t, "top", "--control", older); err != nil || !strings.Contains(text, "1.0.0") || !strings.Contains(text, "cleave handover") {
		t.Errorf("of an older cleave: %v, %s", err, text)
	}
}
