package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/daemon"
	"github.com/cleave-cri/cleave/internal/daemon/logger"
)

func serveCommand() *cobra.Command {
	var passthrough bool
	var inPlaceOf string
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Serve the CRI to the kubelet",
		Long: `Serve the CRI on cleave's socket and forward every call to the runtime.

SIGTERM stops it: calls in flight have 10 seconds, then they fail with
Unavailable. SIGHUP hands over to a new process of the same program, which reads
the configuration again. No call is lost: those that take long, such as streams
of events, continue in the new process. The old process exits when the others
are answered, after 15 minutes at the latest.`,
		Args: cobra.NoArgs,
	}
	s := settingsFlags(cmd)
	cmd.Flags().BoolVar(&passthrough, "passthrough", false, "only forward calls, without configuration file, corrections and measuring; only --listen, --runtime-endpoint and the --log flags have an effect")
	cmd.Flags().StringVar(&inPlaceOf, "in-place-of", "", "exchange the names of cleave's socket and the runtime's `socket`, for a runtime whose socket can't be configured; `cleave install --redirect` sets this up")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		load := s.load
		if passthrough {
			load = s.loadPassthrough
		}
		cfg, err := load()
		if err != nil {
			return err
		}
		log, err := logger.New(cfg.Log)
		if err != nil {
			return err
		}
		defer func() { _ = log.Sync() }() //nolint:errcheck // there is no place to report it
		// A closed reader of the log must not end the process.
		signal.Ignore(syscall.SIGPIPE)
		executable, err := os.Executable()
		if err != nil {
			return err
		}
		handover := make(chan os.Signal, 1)
		signal.Notify(handover, syscall.SIGHUP)
		defer signal.Stop(handover)
		return daemon.Serve(cmd.Context(), cfg, daemon.Options{
			Version: programVersion(), Passthrough: passthrough, InPlaceOf: inPlaceOf, Handover: handover,
			Executable: executable, Args: os.Args[1:], Log: log,
		})
	}
	return cmd
}

// loadPassthrough returns the defaults with the flags, and ignores any file.
func (s *settings) loadPassthrough() (config.Config, error) {
	if s.flags.Changed("config") {
		return config.Config{}, errors.New("--passthrough reads no configuration file: leave --config out")
	}
	cfg := config.Default()
	s.override(&cfg)
	if err := cfg.ValidatePassthrough(); err != nil {
		return config.Config{}, fmt.Errorf("flags: %w", err)
	}
	return cfg, nil
}
