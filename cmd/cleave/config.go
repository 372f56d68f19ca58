package main

import (
	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
)

func configCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Print the effective configuration",
		Long: `Print the configuration as cleave would use it: the defaults, overridden by the
file, overridden by flags. The output is a valid configuration file.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd)
	cmd.RunE = s.loading(func(cmd *cobra.Command, cfg config.Config) error {
		text, err := cfg.YAML()
		if err != nil {
			return err
		}
		_, err = cmd.OutOrStdout().Write(text)
		return err
	})
	return cmd
}
