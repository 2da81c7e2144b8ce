package cli

import (
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/doctor"
)

// doctorExitCodes maps the worst status of a report to the exit code.
var doctorExitCodes = map[doctor.Status]int{
	doctor.OK: exitOK, doctor.Skipped: exitSkipped, doctor.Warning: exitWarning, doctor.Failed: exitFalse,
}

func newDoctor() *cobra.Command {
	var r remote
	options := doctor.Options{Version: Version}
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the installation and suggest fixes",
		Long: `Check the daemon, the cluster and the PHP clients that have connected, and print a
fix for each problem. Run it as root, or in the daemon's container.

Each php-fpm pool that --pool names also runs a temporary script, which reports
its effective settings and connects to the daemon as the pool's user. No session
is read or changed.

Exits with 3 if a check failed, with 4 if there are warnings, with 5 if checks
were skipped, and with 0 otherwise.`,
		Example: "  coatcheck doctor\n  coatcheck doctor --pool unix:/run/php/php-fpm.sock=www-data --pool 127.0.0.1:9001=shop",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			// An interrupted run must still remove its scripts.
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
			defer stop()
			options.Socket = r.socket
			options.Timeout = r.timeout
			report := doctor.Run(ctx, options)
			err := ctx.Err()
			switch {
			case err != nil:
			case r.json:
				err = printJSON(cmd.OutOrStdout(), report)
			default:
				err = report.Print(cmd.OutOrStdout())
			}
			if err != nil || report.Status == doctor.OK {
				return wrapFailure(err)
			}
			return &exitError{code: doctorExitCodes[report.Status]}
		},
	}
	r.addFlags(cmd.Flags())
	cmd.Flags().StringToStringVar(&options.Pools, "pool", nil, "`ADDRESS=USER` of a php-fpm pool to probe: unix:PATH or HOST:PORT, and its user (repeatable)")
	cmd.Flags().StringToStringVar(&options.ProbeDirs, "probe-dir", nil,
		"`ADDRESS=DIRECTORY` for the temporary script of a pool that cannot run it from /tmp (repeatable)")
	return cmd
}
