package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
)

// maxInput is more than any password has.
const maxInput = 4 << 10

func newRedisUser() *cobra.Command {
	return &cobra.Command{
		Use:   "redis-user NAME [TENANT]",
		Short: "Print a line for the file redis.users",
		Long: `Print a line for the file redis.users. It allows a user to log in to the Redis
endpoint.

The password is read from standard input, so it does not appear in the list of
processes or in the shell's history. A newline at its end is ignored. The user
sees the values of TENANT, or of the tenant "default". Clients that send only a
password log in as the user "default".`,
		Example: "  coatcheck redis-user shop < password.txt >> /etc/coatcheck/redis.users",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			tenant := "default"
			if len(args) == 2 {
				tenant = args[1]
			}
			if strings.ContainsAny(args[0]+tenant, ":\n") {
				return errors.New("neither NAME nor TENANT can have a colon or a newline")
			}
			password, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), maxInput))
			if err != nil {
				return failed(fmt.Errorf("read the password from standard input: %w", err))
			}
			password = bytes.TrimSuffix(password, []byte("\n"))
			if len(password) == 0 {
				return failed(errors.New("the password on standard input is empty"))
			}
			hash, err := redis.HashPassword(password)
			if err != nil {
				return failed(err)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s:%s:%s\n", args[0], tenant, hash)
			return failed(err)
		},
	}
}
