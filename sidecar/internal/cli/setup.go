package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup"
)

func defaultConfigFile() string { return cmp.Or(os.Getenv("COATCHECK_CONFIG"), config.PackagedFile) }

func addSetupFlags(cmd *cobra.Command, options *setup.Options) {
	options.Version = Version
	cmd.Flags().StringVar(&options.ConfigFile, "config", defaultConfigFile(), "the daemon's configuration `FILE` (COATCHECK_CONFIG)")
}

// runSetup turns Ctrl-C and a lost terminal into a canceled context, so that the command decides where it
// is safe to stop.
func runSetup(cmd *cobra.Command, options *setup.Options, run func(context.Context) error) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// A closed standard output must not end the command halfway. Any broken connection raises the signal too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	options.Out = cmd.OutOrStdout()
	return wrapFailure(run(ctx))
}

func newClusterInit() *cobra.Command {
	var options setup.InitOptions
	cmd := &cobra.Command{
		Use:   "init ADDRESS",
		Short: "Turn this daemon into the first server of a cluster",
		Long: `Turn this daemon into a cluster of one server, which keeps its data. ADDRESS is
where the other hosts reach this one. With ADDRESS:PORT, the server uses that
port and the next, instead of 7946 and 7947.

The command takes a backup, creates the secret, adds [cluster] to the
configuration, and restarts the daemon. PHP's requests wait during the restart.
If it is interrupted, run it again.`,
		Example: "  sudo coatcheck cluster init 10.0.0.1",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			options.Address = args[0]
			options.Backup = func(cfg config.Config, path string) error {
				b := backupWriter{allowEmpty: true}
				b.keyFile = cfg.Journal.KeyFile
				b.source.remote = remote{socket: cfg.Socket, timeout: defaultDumpTimeout}
				return b.write(cmd, path)
			}
			return runSetup(cmd, &options.Options, func(ctx context.Context) error { return setup.Init(ctx, options) })
		},
	}
	addSetupFlags(cmd, &options.Options)
	cmd.Flags().StringVar(&options.Name, "name", "", "the server's permanent `NAME` (default: the hostname)")
	cmd.Flags().DurationVar(&options.Wait, "wait", defaultClusterWait, "how long to wait for a restart by hand")
	return cmd
}

func newClusterToken() *cobra.Command {
	var options setup.Options
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Print the line with which a host joins this cluster",
		Long: `Print the line that "coatcheck cluster join" asks for. It contains the cluster's
secret, which grants access to all data, and the addresses of the servers. It
works until the secret is rotated, or all of those servers are gone.`,
		Example: "  sudo coatcheck cluster token\n  sudo coatcheck cluster token | ssh root@web3 coatcheck cluster join",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			token, err := setup.Token(options)
			if err == nil {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), token)
			}
			return wrapFailure(err)
		},
	}
	addSetupFlags(cmd, &options)
	return cmd
}

func newClusterJoin() *cobra.Command {
	var options setup.JoinOptions
	var isServer bool
	cmd := &cobra.Command{
		Use:   "join",
		Short: "Make this host an agent or a server of a cluster",
		Long: `Make this host an agent of a cluster or, with --server, a server. The command asks
for the line from "coatcheck cluster token", or reads it from standard input.

It first checks the secret, versions, settings and ports, and stops if this
daemon has sessions, locks or other state. Then it adds [cluster] to the
configuration, and restarts the daemon. If it is interrupted, run it again.

The second server only forwards requests. When a third joins, all three get a
replica of the data, and the cluster survives the loss of any one.`,
		Example: "  sudo coatcheck cluster join --server\n  sudo coatcheck cluster join < token",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 { // cobra's error would print it
				return errors.New("join takes no arguments, because other users could read the token there; it asks for the token, or reads standard input")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			options.In = cmd.InOrStdin()
			options.Role = config.RoleAgent
			if isServer {
				options.Role = config.RoleServer
			} else if options.Name != "" || options.Address != "" {
				return errors.New("--name and --address require --server")
			}
			return runSetup(cmd, &options.Options, func(ctx context.Context) error { return setup.Join(ctx, options) })
		},
	}
	addSetupFlags(cmd, &options.Options)
	flags := cmd.Flags()
	flags.BoolVar(&isServer, "server", false, "hold replicas of the data; only for a host that keeps its name and disk")
	flags.StringVar(&options.Name, "name", "", "the server's permanent `NAME` (default: the hostname)")
	flags.StringVar(&options.Address, "address", "", "the server's `ADDRESS` or ADDRESS:PORT (default: the one from which it reaches the cluster)")
	flags.BoolVar(&options.Discard, "discard", false, "join although this daemon has sessions, locks or other state, which are moved aside")
	flags.DurationVar(&options.Wait, "wait", defaultClusterWait, "how long to wait for a restart by hand, and for the replicas")
	return cmd
}
