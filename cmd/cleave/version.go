package main

import (
	"cmp"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	source "github.com/cleave-cri/cleave/internal/lib/version"
)

// version is set by the build (-ldflags "-X main.version=..."); empty if it names none.
var version string

func programVersion() string { return cmp.Or(version, source.Current()) }

// versionLine is what `cleave version`, --version and -v print.
func versionLine() string {
	return fmt.Sprintf("cleave %s %s %s/%s\n", programVersion(), runtime.Version(), runtime.GOOS, runtime.GOARCH)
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
