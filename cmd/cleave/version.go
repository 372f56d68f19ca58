package main

import (
	"fmt"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	source "github.com/cleave-cri/cleave/internal/lib/version"
)

// version can be overridden by the build (-ldflags "-X main.version=...").
var version = source.Release

// versionLine is what `cleave version`, --version and -v print.
func versionLine() string {
	return strings.TrimSpace(fmt.Sprintf("cleave %s %s %s/%s %s", version, runtime.Version(), runtime.GOOS, runtime.GOARCH, source.Commit())) + "\n"
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version of cleave",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprint(cmd.OutOrStdout(), versionLine())
			return err
		},
	}
}
