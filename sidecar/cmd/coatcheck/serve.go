package main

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
	given := config.RegisterFlags(flags)
	var file string
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run the daemon until SIGTERM or SIGINT",
		Long: `Run the daemon until SIGTERM or SIGINT. On SIGHUP it reads the secrets and
certificates of its cluster again.

Settings come from the file of --config, then from COATCHECK_* variables, then
from flags. Later ones override earlier ones. docs/config.md describes them.`,
		Example: "  coatcheck serve --socket /run/coatcheck/coatcheck.sock --admin 127.0.0.1:8132",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return serve(cmd, file, given)
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "`FILE` of settings in TOML (COATCHECK_CONFIG)")
	cmd.Flags().AddGoFlagSet(flags)
	return cmd
}

func serve(cmd *cobra.Command, file string, given map[string]string) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	hangUp := make(chan os.Signal, 1) // first: until then SIGHUP ends the process
	signal.Notify(hangUp, syscall.SIGHUP)
	defer signal.Stop(hangUp)
	cfg, warnings, err := config.Load(file, os.Environ(), given)
	if err != nil {
		return failed(err)
	}
	log := newLog(cmd.ErrOrStderr(), cfg)
	for _, w := range warnings {
		log.Warn(w)
	}
	a, err := app.Start(cfg, version, log)
	if _, damaged := errors.AsType[*journal.Damage](err); damaged || errors.Is(err, journal.ErrKey) {
		return &exitError{exitUnreadable, err}
	}
	if err != nil {
		return failed(err)
	}
	defer a.Stop()
	for {
		select {
		case <-ctx.Done():
			log.Info("shutting down")
			return nil
		case err := <-a.Failed():
			return failed(fmt.Errorf("a part of the daemon failed: %w", err))
		case <-hangUp:
			a.Reload()
		}
	}
}

func newLog(w io.Writer, cfg config.Config) *slog.Logger {
	options := &slog.HandlerOptions{Level: cfg.LogLevel}
	if cfg.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

func newCheckConfig() *cobra.Command {
	return &cobra.Command{
		Use:   "check-config FILE",
		Short: "Check a file of settings",
		Long: `Check a file of settings, without the environment and without a running daemon.
If the file has an error, the exit code is 1.`,
		Example: "  coatcheck check-config /etc/coatcheck.toml",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := config.Check(args[0]); err != nil {
				return failed(err)
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), args[0]+": ok")
			return err
		},
	}
}
