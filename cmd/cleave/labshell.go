package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/reclaim"
)

// labFolder is the folder of the lab in whose shell this process runs, or empty.
func labFolder() string {
	if folder := os.Getenv("CLEAVE_LAB"); filepath.IsAbs(folder) {
		return folder
	}
	return ""
}

// stayInLab keeps a command in the shell of a lab from changing the machine itself. A command that is
// not listed here is refused.
func stayInLab(cmd *cobra.Command) error {
	lab, flags := labFolder(), cmd.Flags()
	if lab == "" {
		return nil
	}
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	switch path {
	case "", "status", "du", "top", "explain", "images", "orphans", "plan", "doctor", "timeline", "requests", "config", "allocatable", "dump":
		// These only look.
	case "gc", "pause", "resume", "handover",
		"snapshotter", "snapshotter check", "snapshotter confirm", "snapshotter init", "snapshotter status", "snapshotter unpin":
		// These act on what the configuration names, and [settings.load] takes the lab's.
	case "simulate", "replay", "lab", "lab up", "lab down", "lab run", "lab ls", "lab shell", "version", "help", cobra.ShellCompRequestCmd,
		"completion bash", "completion zsh", "completion fish", "completion powershell":
		// These need no node.
	case "prune":
		// A lab's folder is on a disk of the machine, and it has no /var of its own.
		kinds, err := flags.GetStringSlice("include")
		for _, kind := range []reclaim.Kind{reclaim.Journals, reclaim.HostLogs, reclaim.CoreDumps} {
			if slices.Contains(kinds, string(kind)) {
				return fmt.Errorf("--include %s acts on this machine, not on the lab: leave it out, or leave the lab's shell", kind)
			}
		}
		return err
	case "serve":
		if cmd.Flag("passthrough").Value.String() == "true" && (!flags.Changed("listen") || !flags.Changed("runtime-endpoint")) {
			return errors.New("--passthrough acts on this machine, not on the lab: give --listen and --runtime-endpoint, or leave the lab's shell")
		}
	case "view":
		if socket := cmd.Flag("socket"); !socket.Changed {
			return socket.Value.Set(filepath.Join(lab, "view.sock"))
		}
	default:
		return fmt.Errorf("`%s` acts on this machine, not on the lab: leave the lab's shell to run it", cmd.CommandPath())
	}
	return nil
}
