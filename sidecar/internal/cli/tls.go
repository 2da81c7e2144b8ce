package cli

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
)

// Default certificate lifetimes. They are long because a node with an expired certificate drops out
// of the cluster.
const (
	caDays   = 7300
	nodeDays = 3650
)

func newTLS() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "tls",
		Short:   "Generate cluster certificates",
		Example: "  coatcheck tls ca /root/coatcheck-ca",
		RunE:    showHelp,
	}
	cmd.AddCommand(newTLSCA(), newTLSNode())
	return cmd
}

func newTLSCA() *cobra.Command {
	var days int
	cmd := &cobra.Command{
		Use:   "ca DIR",
		Short: "Create a certificate authority (CA)",
		Long: `Create a CA as ca.pem and ca-key.pem in DIR, which must exist. Existing files
are never overwritten.

Copy ca.pem to every node (cluster.tls_ca). Keep ca-key.pem off the nodes:
anyone who has it can issue node certificates.`,
		Example: "  coatcheck tls ca /root/coatcheck-ca",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := transport.CreateCA(args[0], time.Now(), daysToDuration(days)); err != nil {
				return wrapFailure(err)
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), filepath.Join(args[0], "ca.pem"))
			return wrapFailure(err)
		},
	}
	addDaysFlag(cmd, &days, caDays)
	return cmd
}

func newTLSNode() *cobra.Command {
	var days int
	var name, id string
	cmd := &cobra.Command{
		Use:   "node DIR --name NAME --cluster ID",
		Short: "Issue a node certificate",
		Long: `Issue a certificate signed by the CA in DIR, and write it to NAME.pem and
NAME-key.pem in the same directory. Existing files are never overwritten.

Copy both files to the node (cluster.tls_cert, cluster.tls_key). The certificate
is valid only for the given cluster ID.`,
		Example: "  coatcheck tls node /root/coatcheck-ca --name web1 --cluster shop",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := transport.IssueNodeCertificate(args[0], name, id, time.Now(), daysToDuration(days)); err != nil {
				return wrapFailure(err)
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), filepath.Join(args[0], name+".pem"))
			return wrapFailure(err)
		},
	}
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the node: "+transport.NameRule)
	cmd.Flags().StringVar(&id, "cluster", "", "`ID` of the cluster (cluster.cluster_id)")
	cobra.CheckErr(cmd.MarkFlagRequired("name"))
	cobra.CheckErr(cmd.MarkFlagRequired("cluster"))
	addDaysFlag(cmd, &days, nodeDays)
	return cmd
}

func addDaysFlag(cmd *cobra.Command, days *int, defaultDays int) {
	cmd.Flags().IntVar(days, "days", defaultDays, "validity period in days")
}

func daysToDuration(days int) time.Duration { return time.Duration(days) * 24 * time.Hour }
