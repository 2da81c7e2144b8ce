package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
)

func newCluster() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Set up and change a cluster of hosts",
		Long: `Set up and change a cluster of hosts. Only root and the user of the daemon may
run the commands that ask the daemon.`,
		Example: "  coatcheck cluster secret\n  coatcheck cluster leave",
		RunE:    help,
	}
	cmd.AddCommand(newClusterSecret(), newRotateSecret(), newClusterReload(), newClusterJoin(), newClusterLeave(), newClusterForget())
	return cmd
}

func newClusterSecret() *cobra.Command {
	return &cobra.Command{
		Use:   "secret",
		Short: "Print a new secret for the hosts of a cluster",
		Long: `Print a new secret for the hosts of a cluster: 256 random bits.

The command does not store the secret. Put it into a file with mode 0600 on each
host (cluster.secret_file). A secret that people invent is less safe, because
any client that can connect to a host can test guesses.`,
		Example: "  (umask 077; coatcheck cluster secret > /etc/coatcheck/cluster.secret)",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), transport.NewSecret())
			return failed(err)
		},
	}
}
