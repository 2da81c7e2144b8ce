package cli

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

func newServe() *cobra.Command {
	flags := flag.NewFlagSet("serve", flag.ContinueOnError)
	flagValues := config.RegisterFlags(flags)
	var file string
	var checkOnly bool
	var runningPID int
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run the daemon until SIGTERM or SIGINT",
		Long: `Run the daemon until SIGTERM or SIGINT. SIGHUP reloads the cluster's secrets and
certificates.

Flags override COATCHECK_* environment variables, which override the --config
file. See /usr/share/doc/coatcheck/reference/settings.md for all settings.

With --check, the daemon is not started. The command instead verifies what a start
needs: secret files, directories, the data and its keys, sockets and ports. Run it
as the daemon's user. "systemctl reload coatcheck" does so before it restarts.`,
		Example: "  coatcheck serve --socket /run/coatcheck/coatcheck.sock --admin 127.0.0.1:8132",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if checkOnly {
				return checkStart(cmd, file, flagValues, runningPID)
			}
			if runningPID != 0 {
				return errors.New("--replaces requires --check")
			}
			return serve(cmd, file, flagValues)
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "TOML configuration `FILE` (COATCHECK_CONFIG)")
	cmd.Flags().BoolVar(&checkOnly, "check", false, "only verify that the daemon can start")
	cmd.Flags().IntVar(&runningPID, "replaces", 0, "with --check, treat the ports, sockets and data of the daemon with this `PID` as free")
	cmd.Flags().AddGoFlagSet(flags)
	return cmd
}

func serve(cmd *cobra.Command, file string, flagValues map[string]string) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	sighup := make(chan os.Signal, 1) // register early: SIGHUP is fatal by default
	signal.Notify(sighup, syscall.SIGHUP)
	defer signal.Stop(sighup)
	cfg, log, err := loadSettings(cmd, file, flagValues)
	if err != nil {
		return err
	}
	a, err := app.Start(cfg, Version, log)
	if _, corrupt := errors.AsType[*journal.CorruptionError](err); corrupt || errors.Is(err, journal.ErrMissingKey) {
		return &exitError{exitCorrupt, err}
	}
	if err != nil {
		return wrapFailure(err)
	}
	for {
		select {
		case <-ctx.Done():
			log.Info("shutting down")
			if err := a.Stop(); err != nil {
				return wrapFailure(fmt.Errorf("recent changes, including logouts, were not saved: %w", err))
			}
			return nil
		case err := <-a.Failed():
			return wrapFailure(fmt.Errorf("daemon component failed: %w", errors.Join(err, a.Stop())))
		case <-sighup:
			a.Reload()
		}
	}
}

func checkStart(cmd *cobra.Command, file string, flagValues map[string]string, runningPID int) error {
	cfg, log, err := loadSettings(cmd, file, flagValues)
	if err != nil {
		return err
	}
	if err := app.Preflight(cfg, runningPID, log); err != nil {
		return wrapFailure(fmt.Errorf("the daemon would fail to start:\n%w", err))
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), "the daemon can start")
	return err
}

// loadSettings returns the configuration and the logger that it selects, and logs its warnings.
func loadSettings(cmd *cobra.Command, file string, flagValues map[string]string) (config.Config, *slog.Logger, error) {
	cfg, warnings, err := config.Load(file, os.Environ(), flagValues)
	if err != nil {
		return cfg, nil, wrapFailure(err)
	}
	log := newLogger(cmd.ErrOrStderr(), cfg)
	for _, w := range warnings {
		log.Warn(w)
	}
	return cfg, log, nil
}

func newLogger(w io.Writer, cfg config.Config) *slog.Logger {
	options := &slog.HandlerOptions{Level: cfg.LogLevel}
	if cfg.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

func newCheckConfig() *cobra.Command {
	return &cobra.Command{
		Use:   "check-config FILE",
		Short: "Validate a configuration file",
		Long: `Validate a configuration file without starting the daemon. Environment variables
are ignored. Exits with 1 if the file is invalid. To also verify the files and
ports that it names, use "coatcheck serve --check".`,
		Example: "  coatcheck check-config /etc/coatcheck.toml",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := config.Check(args[0]); err != nil {
				return wrapFailure(err)
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), args[0]+": ok")
			return err
		},
	}
}
