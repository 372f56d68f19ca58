package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// The help shows what people start with, and `cleave help --all` the rest. Completion, the manual pages and docs/cli.md have
// everything, so a command or a flag is hidden only while the short help is printed.

const (
	// rare marks a command or a flag that the short help leaves out.
	rare = "rare"
	// shortText is the annotation that replaces a command's Long in the short help.
	shortText = "short text"
)

// rarely marks a command as rare.
func rarely(cmd *cobra.Command) *cobra.Command {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[rare] = "true"
	return cmd
}

// markRareFlags marks all flags of a command as rare, but for the common ones.
func markRareFlags(cmd *cobra.Command, common ...string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if slices.Contains(common, f.Name) {
			return
		}
		if f.Annotations == nil {
			f.Annotations = map[string][]string{}
		}
		f.Annotations[rare] = []string{"true"}
	})
}

// shortenHelp adds the command help with its flag --all, and has all help without that flag be short.
func shortenHelp(root *cobra.Command) {
	var showsAll bool
	root.InitDefaultHelpCmd()
	for _, cmd := range root.Commands() {
		if cmd.Name() == "help" {
			cmd.Flags().BoolVarP(&showsAll, "all", "a", false, "also show the commands and flags that are rarely needed")
		}
	}
	printHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if showsAll {
			printHelp(cmd, args)
			return
		}
		commands, flags := hideRareCommands(cmd), hideRareFlags(cmd)
		cmd.Long = cmp.Or(cmd.Annotations[shortText], cmd.Long)
		printHelp(cmd, args)
		if commands > 0 {
			fmt.Fprintf(cmd.OutOrStdout(), "Use \"cleave help --all\" for %d more commands, such as top, images, and dump for a bug report.\n", commands)
		}
		if flags > 0 {
			fmt.Fprintf(cmd.OutOrStdout(), "\nUse \"cleave help --all %s\" for %d more flags.\n", cmd.Name(), flags)
		}
	})
}

func hideRareCommands(parent *cobra.Command) (count int) {
	for _, cmd := range parent.Commands() {
		isCompletion := cmd.Name() == "completion" // cobra adds it
		if cmd.Annotations[rare] != "" || isCompletion {
			cmd.Hidden = true
			count++
		}
	}
	return count
}

func hideRareFlags(cmd *cobra.Command) (count int) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Annotations[rare] != nil {
			f.Hidden = true
			count++
		}
	})
	return count
}
