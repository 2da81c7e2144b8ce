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
	flagValues := config.RegisterFlags(flags)
	var file string
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run the daemon until SIGTERM or SIGINT",
		Long: `Run the daemon until SIGTERM or SIGINT. SIGHUP reloads the cluster's secrets and
certificates.

Flags override COATCHECK_* environment variables, which override the --config
file. See docs/reference/settings.md for all settings.`,
		Example: "  coatcheck serve --socket /run/coatcheck/coatcheck.sock --admin 127.0.0.1:8132",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return serve(cmd, file, flagValues)
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "TOML configuration `FILE` (COATCHECK_CONFIG)")
	cmd.Flags().AddGoFlagSet(flags)
	return cmd
}

func serve(cmd *cobra.Command, file string, flagValues map[string]string) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	sighup := make(chan os.Signal, 1) // register early: SIGHUP is fatal by default
	signal.Notify(sighup, syscall.SIGHUP)
	defer signal.Stop(sighup)
	cfg, warnings, err := config.Load(file, os.Environ(), flagValues)
	if err != nil {
		return wrapFailure(err)
	}
	log := newLogger(cmd.ErrOrStderr(), cfg)
	for _, w := range warnings {
		log.Warn(w)
	}
	a, err := app.Start(cfg, version, log)
	if _, corrupt := errors.AsType[*journal.CorruptionError](err); corrupt || errors.Is(err, journal.ErrMissingKey) {
		return &exitError{exitCorrupt, err}
	}
	if err != nil {
		return wrapFailure(err)
	}
	defer a.Stop()
	for {
		select {
		case <-ctx.Done():
			log.Info("shutting down")
			return nil
		case err := <-a.Failed():
			return wrapFailure(fmt.Errorf("daemon component failed: %w", err))
		case <-sighup:
			a.Reload()
		}
	}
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
are ignored. Exits with 1 if the file is invalid.`,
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
