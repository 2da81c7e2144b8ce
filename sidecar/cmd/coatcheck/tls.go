package main

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
)

// The default lifetime of certificates, in days. A host with an expired certificate drops out of
// the cluster.
const (
	authorityDays = 7300
	nodeDays      = 3650
)

func newTLS() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "tls",
		Short:   "Make certificates for the hosts of a cluster",
		Example: "  coatcheck tls ca /root/coatcheck-ca",
		RunE:    help,
	}
	cmd.AddCommand(newTLSCA(), newTLSNode())
	return cmd
}

func newTLSCA() *cobra.Command {
	var days int
	cmd := &cobra.Command{
		Use:   "ca DIR",
		Short: "Make a certificate authority",
		Long: `Make a certificate authority in an existing directory: the files ca.pem and
ca-key.pem. Existing files are not overwritten.

Copy ca.pem to every host (cluster.tls_ca). With ca-key.pem anyone can add hosts
to the cluster, so do not copy it to the hosts.`,
		Example: "  coatcheck tls ca /root/coatcheck-ca",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := transport.MakeAuthority(args[0], time.Now(), lifetime(days)); err != nil {
				return failed(err)
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), filepath.Join(args[0], "ca.pem"))
			return failed(err)
		},
	}
	registerDays(cmd, &days, authorityDays)
	return cmd
}

func newTLSNode() *cobra.Command {
	var days int
	var name, id string
	cmd := &cobra.Command{
		Use:   "node DIR --name NAME --cluster ID",
		Short: "Make a certificate for a host",
		Long: `Make a certificate for a host with the authority in DIR: the files NAME.pem and
NAME-key.pem in DIR. Existing files are not overwritten.

Copy both files to the host NAME (cluster.tls_cert, cluster.tls_key). The
certificate is valid only for the cluster ID.`,
		Example: "  coatcheck tls node /root/coatcheck-ca --name web1 --cluster shop",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := transport.MakeNode(args[0], name, id, time.Now(), lifetime(days)); err != nil {
				return failed(err)
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), filepath.Join(args[0], name+".pem"))
			return failed(err)
		},
	}
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the host: "+transport.NameRule)
	cmd.Flags().StringVar(&id, "cluster", "", "`ID` of the cluster (cluster.cluster_id)")
	_ = cmd.MarkFlagRequired("name")    // fails only for a flag that is not there
	_ = cmd.MarkFlagRequired("cluster") // the same
	registerDays(cmd, &days, nodeDays)
	return cmd
}

func registerDays(cmd *cobra.Command, days *int, usual int) {
	cmd.Flags().IntVar(days, "days", usual, "number of days for which the certificate is valid")
}

func lifetime(days int) time.Duration { return time.Duration(days) * 24 * time.Hour }
