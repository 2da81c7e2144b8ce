package cli

import (
	"context"
	"os/user"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/migrate"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// prefixFlags selects a session prefix by the PHP settings from which it is derived.
type prefixFlags struct {
	prefix   string
	savePath string
}

func (f *prefixFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.prefix, "prefix", "", "the site's coatcheck.prefix, or a `PREFIX` as listed")
	cmd.Flags().StringVar(&f.savePath, "save-path", "", "the `DIRECTORY` in the site's session.save_path")
}

// params returns the prefix parameter of a request, or nothing if neither flag was given.
func (f *prefixFlags) params(cmd *cobra.Command) (wire.Pairs, error) {
	if !cmd.Flags().Changed("prefix") && !cmd.Flags().Changed("save-path") {
		return nil, nil
	}
	prefix, err := migrate.TrustedSessionPrefix(f.savePath, f.prefix)
	if err != nil {
		return nil, wrapFailure(err)
	}
	return wire.Fields("prefix", prefix), nil
}

// dialAsUser connects on behalf of r.user. It sends the UID of a local account, because a daemon in
// a container sees the same UIDs but not the same names.
func (r *remote) dialAsUser(ctx context.Context, path, name string) (*client.Client, error) {
	if account, err := user.Lookup(r.user); err == nil {
		return client.DialAs(ctx, path, name, account.Uid)
	}
	return client.DialAs(ctx, path, name, r.user)
}
