package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/loglimit"
	"github.com/coatcheck/coatcheck/sidecar/internal/preflight"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup"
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
file. See /usr/share/doc/coatcheck/settings.md for all settings.`,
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

// An exit waits only so long for a stalled log reader, because the next daemon cannot start until
// then. A graceful restart must fit into the clients' default timeout of 2 s. After a failure, the
// reason is worth a longer wait.
const (
	shutdownFlushTimeout = time.Second
	failureFlushTimeout  = 10 * time.Second
)

func serve(cmd *cobra.Command, file string, flagValues map[string]string) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	sighup := make(chan os.Signal, 1) // register early: SIGHUP is fatal by default
	signal.Notify(sighup, syscall.SIGHUP)
	defer signal.Stop(sighup)
	// Go would otherwise end the process once its log has no reader. Unlike an ignored signal, a caught
	// one is not inherited. It stays caught, so that printing an error cannot change the exit code.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	cfg, warnings, err := config.Load(file, os.Environ(), flagValues)
	if err != nil {
		return wrapFailure(err)
	}
	queue := loglimit.NewQueue(cmd.ErrOrStderr(), newLogger(cmd.ErrOrStderr(), cfg))
	log := newLogger(queue, cfg)
	logWarnings(log, warnings)
	if err := runDaemon(ctx, cfg, log, queue, sighup); err != nil {
		code := printError(queue, err)
		queue.Close(failureFlushTimeout)
		return &exitError{code: code}
	}
	queue.Close(shutdownFlushTimeout)
	return nil
}

func runDaemon(ctx context.Context, cfg config.Config, log *slog.Logger, queue *loglimit.Queue, sighup <-chan os.Signal) error {
	a, err := app.Start(cfg, Version, log)
	if _, corrupt := errors.AsType[*journal.CorruptionError](err); corrupt || errors.Is(err, journal.ErrMissingKey) || errors.Is(err, resource.ErrSettingsLost) {
		return &exitError{exitCorrupt, err}
	}
	if err != nil {
		return wrapFailure(err)
	}
	a.RegisterLogMetric(queue.Dropped)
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

func logWarnings(log *slog.Logger, warnings []string) {
	for _, w := range warnings {
		log.Warn(w)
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
	var daemonPID int
	cmd := &cobra.Command{
		Use:   "check-config [FILE]",
		Short: "Validate the settings, keys and directories",
		Long: `Validate a configuration file and the COATCHECK_* environment variables, and verify
what they name: secret files, directories, the data and its keys, and addresses.
Exits with 1 if there is an error. FILE defaults to COATCHECK_CONFIG, or to
/etc/coatcheck/coatcheck.toml.

Run it as the daemon's user, or as root, who checks as the owner of the data
directory. It is safe while the daemon is running, and therefore accepts a port or
socket that is in use. "systemctl reload coatcheck" runs it with --daemon-pid before
it restarts the daemon, which also rejects what other processes have in use and
sockets that cannot be created.`,
		Example: "  sudo coatcheck check-config",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			file := append(args, defaultConfigFile())[0]
			cfg, warnings, err := config.Load(file, os.Environ(), nil)
			if err == nil && daemonPID == 0 && os.Geteuid() == 0 {
				err = becomeServiceUser(file, cfg)
			}
			if err != nil {
				return wrapFailure(err)
			}
			log := newLogger(cmd.ErrOrStderr(), cfg)
			logWarnings(log, warnings)
			if daemonPID == 0 {
				err = preflight.Check(cfg, log)
			} else {
				err = preflight.CheckReload(cfg, daemonPID, log)
			}
			if err != nil {
				return wrapFailure(fmt.Errorf("%s: the daemon would fail to start:\n%w", file, err))
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), file+": ok")
			return err
		},
	}
	cmd.Flags().IntVar(&daemonPID, "daemon-pid", 0, "`PID` of the running daemon that is about to be replaced (Linux only)")
	return cmd
}

// becomeServiceUser fails unless that user can read the file. A pipe has been read already.
func becomeServiceUser(file string, cfg config.Config) error {
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	user, err := setup.ServiceUser(file, cfg)
	if err != nil || user.UID == 0 {
		return err
	}
	if err := user.Become(); err != nil || !info.Mode().IsRegular() {
		return err
	}
	_, err = os.ReadFile(file)
	return err
}
