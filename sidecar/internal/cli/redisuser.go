package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
)

// maxPasswordInput bounds the read from standard input.
const maxPasswordInput = 4 << 10

func newRedisUser() *cobra.Command {
	return &cobra.Command{
		Use:   "redis-user NAME [TENANT]",
		Short: "Generate an entry for the redis.users file",
		Long: `Print a redis.users entry that grants NAME access to TENANT, or to the default
tenant, over the Redis protocol.

The password is read from standard input to keep it out of the process list and
shell history. A trailing newline is ignored. Clients that send only a password
authenticate as the user "default".`,
		Example: "  coatcheck redis-user shop < password.txt >> /etc/coatcheck/redis.users",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			tenant := "default"
			if len(args) == 2 {
				tenant = args[1]
			}
			if strings.ContainsAny(args[0]+tenant, ":\n") {
				return errors.New("NAME and TENANT must not contain a colon or newline")
			}
			password, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), maxPasswordInput))
			if err != nil {
				return wrapFailure(fmt.Errorf("read the password from standard input: %w", err))
			}
			password = bytes.TrimSuffix(password, []byte("\n"))
			if len(password) == 0 {
				return wrapFailure(errors.New("the password on standard input is empty"))
			}
			hash, err := redis.HashPassword(password)
			if err != nil {
				return wrapFailure(err)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s:%s:%s\n", args[0], tenant, hash)
			return wrapFailure(err)
		},
	}
}
