package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/runner"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/scenarionode"
	"github.com/cleave-cri/cleave/simulate"
)

func labCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "lab",
		Short: "Run a test node on this machine, on loop devices",
		Long: `Create a test node on this machine: filesystems on loop devices, a private
containerd, cleave in front of it, and a fake kubelet or, with --kubelet, a real
one. It shares nothing with a containerd or kubelet that already runs here. It
needs root, containerd, runc and mkfs; see docs/lab.md.`,
	}
	cmd.AddCommand(labUpCommand(), labDownCommand(), labRunCommand(), labListCommand(), labShellCommand())
	return cmd
}

// labFlags adds the flags of commands that create a node.
func labFlags(cmd *cobra.Command) *scenarionode.Options {
	o := &scenarionode.Options{FS: disk.Ext4, Mode: config.ModeCRI}
	f := cmd.Flags()
	f.StringVar((*string)(&o.FS), "fs", string(o.FS), "type of filesystems: ext4, xfs or btrfs")
	f.StringVar((*string)(&o.Mode), "mode", string(o.Mode), "cleave's mode: cri, crio (needs --kubelet) or observe")
	f.BoolVar(&o.Kubelet, "kubelet", false, "run a real kubelet, with etcd and kube-apiserver, instead of the fake one")
	f.StringVar(&o.Programs.Dir, "bin-dir", "", "`folder` in which programs are looked for before PATH")
	f.StringVar(&o.Programs.Containerd, "containerd", "", "`path` of containerd; else the one in PATH")
	f.StringVar(&o.Programs.Shim, "shim", "", "`path` of containerd-shim-runc-v2; else the one beside containerd, or in PATH")
	f.StringVar(&o.Programs.Runc, "runc", "", "`path` of runc; else the one in PATH")
	f.StringVar(&o.Programs.Cleave, "cleave", "", "`path` of another build of cleave to try; else this one")
	return o
}

func labUpCommand() *cobra.Command {
	var sizes scenarionode.Sizes
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Create a node and leave it running",
		Args:  cobra.NoArgs,
	}
	o := labFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&sizes.Layout, "layout", "split", "single, dedicated, split or separate")
	f.StringVar(&sizes.Node, "size", "1Gi", "size of the node's filesystem")
	f.StringVar(&sizes.Images, "images-size", "1Gi", "size of the images' filesystem, if it is another")
	f.StringVar(&sizes.Containers, "containers-size", "1Gi", "size of the containers' filesystem, if it is another")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if here, err := scenarionode.Enter(*o); err != nil || !here {
			return err
		}
		return scenarionode.Up(cmd.Context(), cmd.OutOrStdout(), sizes, *o)
	}
	return cmd
}

func labDownCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "down",
		Short: "Stop the node and remove everything, including leftovers of a killed lab",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return scenarionode.Down(cmd.Context(), cmd.OutOrStdout())
		},
	}
}

func labRunCommand() *cobra.Command {
	var o runner.Options
	cmd := &cobra.Command{
		Use:   "run [FILE | EXAMPLE]",
		Short: "Play a scenario on a test node and check the outcome",
		Long: `Create the node that a scenario describes, play its pods, writes and faults in
real time, and compare the outcome with its expectations. The exit code is 1 if
it differs. Afterwards everything is removed. "cleave simulate" plays the same
files in virtual time, but has its own examples.

Without an argument, list the built-in examples; that needs no root. A file wins
over an example of the same name.`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeExamples(scenario.LabExamples),
	}
	made := labFlags(cmd)
	cmd.Flags().StringVar((*string)(&made.Profile), "profile", string(sim.CleaveProfile), "who deletes and evicts: cleave, or kubelet (needs --kubelet)")
	againstSim := cmd.Flags().Bool("against-sim", false, "also play it in the simulator, and fail if that evicts other pods or deletes other images")
	htmlFlag(cmd, &o.HTML)
	cmd.Flags().BoolVar(&o.Keep, "keep", false, "leave the node running until cleave lab down")
	format := outputFlag(cmd)
	cmd.PreRunE = format.check
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return listExamples(cmd, scenario.LabExamples, format)
		}
		if *format != "text" {
			return errors.New("--output is for the list of examples: leave it out to play a scenario")
		}
		if err := scenario.LabExamples.Check(args[0]); err != nil {
			return err
		}
		if here, err := scenarionode.Enter(*made); err != nil || !here {
			return err
		}
		o.Node = *made
		if *againstSim {
			o.Against = &runner.Simulator{World: simulate.World, Panel: simulate.Panel}
		}
		return runner.Run(cmd.Context(), cmd.OutOrStdout(), args[0], o)
	}
	return cmd
}

func labListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List running nodes",
		Args:  cobra.NoArgs,
	}
	format := outputFlag(cmd)
	cmd.PreRunE = format.check
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		labs, err := scenarionode.List()
		if err != nil {
			return err
		}
		return format.write(cmd, labs, func() error {
			labs.Write(cmd.OutOrStdout())
			return nil
		})
	}
	return cmd
}

func labShellCommand() *cobra.Command {
	return &cobra.Command{
		Annotations: map[string]string{asItIs: "yes"},
		Use:         "shell [-- COMMAND...]",
		Short:       "Open a shell in which crictl, ctr and cleave use the node",
		RunE: func(cmd *cobra.Command, args []string) error {
			return scenarionode.Shell(cmd.Context(), args, cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
}
