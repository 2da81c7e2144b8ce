package cli

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
)

func newCluster() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Set up a cluster, and manage its membership and secrets",
		Long: `Set up a cluster, and manage its membership and secrets. Start with init, token
and join, which require root. The other subcommands that contact the daemon also
work as the daemon's user.`,
		Example: "  sudo coatcheck cluster init 10.0.0.1\n  sudo coatcheck cluster token\n  sudo coatcheck cluster join --server",
		Args:    rejectArgsAndSuggest("coatcheck members", "status", "members", "list"),
		RunE:    runGroup,
	}
	// In "cluster status --json", the mistake is the subcommand, not its flag.
	cmd.SetFlagErrorFunc(func(failed *cobra.Command, err error) error {
		if failed != cmd {
			return err
		}
		return cmp.Or(cmd.ValidateArgs(cmd.Flags().Args()), err)
	})
	cmd.AddCommand(
		newClusterInit(), newClusterToken(), newClusterJoin(),
		newClusterSecret(), newRotateSecret(), newClusterReload(),
		newClusterBootstrap(), newClusterAdd(), newClusterReplace(), newClusterRemove(), newClusterSetReplicas(),
		newClusterSafeToStop(), newClusterVerify(), newClusterAcceptDataLoss(), newClusterRecover(),
	)
	return cmd
}

func newClusterSecret() *cobra.Command {
	return &cobra.Command{
		Use:   "secret",
		Short: "Generate a cluster secret",
		Long: `Print a random 256-bit cluster secret.

Save it on every node in a file with mode 0600 (cluster.secret_file). Do not use
a passphrase instead: anyone who can connect to a node can attempt to guess it.`,
		Example: "  (umask 077; coatcheck cluster secret > /etc/coatcheck/cluster.secret)",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), transport.NewSecret())
			return wrapFailure(err)
		},
	}
}
