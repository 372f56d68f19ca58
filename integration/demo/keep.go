package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/lab/cleanup"
)

// demoMark is a file that distinguishes a demo's run from other kept runs.
const demoMark = "demo"

// howTo prints how to use the node that was left running.
func (d *demo) howTo(ctx context.Context) error {
	crictl, err := crictlProgram(ctx)
	if err != nil {
		return err
	}
	program := d.node.Cleave.Binary()
	var b strings.Builder
	b.WriteString(heading("Left running; commands to use it"))
	for _, line := range [][2]string{
		{"through cleave", crictl + " -r " + d.node.Cleave.Endpoint() + " stats"},
		{"directly", crictl + " -r " + d.node.Runtime.Endpoint() + " stats"},
		{"both lists of filesystems (-r as above)", crictl + " -r " + d.node.Cleave.Endpoint() + " imagefsinfo"},
		{"what cleave sees", program + " status --all --control " + d.node.Cleave.Config().Control.Endpoint.Path()},
		{"what the snapshotter holds", program + " snapshotter status --config " + d.node.Cleave.ConfigFile()},
		{"their logs", "tail " + d.node.Cleave.LogFile() + " " + d.node.Split.LogFile() + " " + d.node.Runtime.LogFile()},
		{"remove it", "make demo DOWN=1"},
	} {
		fmt.Fprintf(&b, "# %s\n%s\n", line[0], line[1])
	}
	b.WriteString("\n" + paragraph("", "The images' registry has stopped, so no more images can be pulled."))
	fmt.Fprint(d.out, b.String())
	return nil
}

// takeDown removes what earlier runs of the demo have left running: all, or those in the given
// folders.
func takeDown(ctx context.Context, folders []string, out io.Writer) error {
	kept, err := cleanup.Kept(cleanup.Options{})
	if err != nil {
		return err
	}
	found := false
	for _, dir := range kept {
		if _, err := os.Stat(filepath.Join(dir, demoMark)); err != nil {
			continue // not a demo's run
		}
		if len(folders) > 0 && !slices.Contains(folders, dir) {
			continue
		}
		found = true
		if err := cleanup.Clean(ctx, dir); err != nil {
			return fmt.Errorf("take down %s: %w", dir, err)
		}
		fmt.Fprintf(out, "removed %s\n", dir)
	}
	if !found {
		fmt.Fprintln(out, "no such demo is running")
	}
	return nil
}
