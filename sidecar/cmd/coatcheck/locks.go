package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// lister is a command that prints a list from the daemon, such as its locks.
type lister struct {
	asker
	limit int
}

// list asks for a list and prints it as a table of these columns.
func (l *lister) list(cmd *cobra.Command, w io.Writer, method string, params wire.Pairs, columns string) error {
	answer, err := l.ask(cmd.Context(), method, append(params, pair("limit", l.limit)))
	if err != nil {
		return err
	}
	if l.json {
		return printJSON(w, answer)
	}
	list := rows(answer)
	if len(list) == l.limit {
		fmt.Fprintf(cmd.ErrOrStderr(), "coatcheck: only the first %d are shown (--limit)\n", l.limit)
	}
	return printTable(w, columns, byHolder(list))
}

// byHolder returns a row for each holder of a lock. Other rows stay as they are.
func byHolder(list []row) (all []row) {
	for _, l := range list {
		holders := l.rows("holders")
		for _, h := range holders {
			h["mode"] = "exclusive"
			if l["shared"] == true {
				h["mode"] = "shared"
			}
			maps.Copy(h, l)
		}
		if len(holders) == 0 {
			holders = []row{l}
		}
		all = append(all, holders...)
	}
	slices.SortStableFunc(all, func(a, b row) int {
		return cmp.Or(cmp.Compare(a.text("kind"), b.text("kind")), cmp.Compare(a.text("bucket"), b.text("bucket")), cmp.Compare(a.text("name"), b.text("name")))
	})
	return all
}

func newLocks() *cobra.Command {
	var l lister
	var watch bool
	var interval time.Duration
	cmd := &cobra.Command{
		Use:   "locks",
		Short: "Show locks and their holders, or release a lock",
		Long: `Show all held locks, including those of sessions, with one holder on each line.
The name of a session lock is the handle of the session.`,
		Example: "  coatcheck locks --watch\n  coatcheck locks --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			show := func(w io.Writer) error {
				return l.list(cmd, w, "server.locks", nil, "KIND:kind,NAME:name,BUCKET:bucket,MODE:mode,PID:pid,SAPI:sapi,SCRIPT:script,"+
					"HELD:held_ms,LEASE:lease_left_ms,WAITERS:waiters,FENCE:fence")
			}
			if watch {
				return repeat(cmd, interval, func(w io.Writer) error {
					if !l.json {
						fmt.Fprintln(w, time.Now().Format(time.RFC3339))
					}
					return show(w)
				})
			}
			return show(cmd.OutOrStdout())
		},
	}
	l.addAll(cmd.PersistentFlags())
	cmd.Flags().IntVar(&l.limit, "limit", 1000, "largest `NUMBER` of locks to show")
	cmd.Flags().BoolVar(&watch, "watch", false, "repeat the list until interrupted")
	cmd.Flags().DurationVar(&interval, "interval", time.Second, "`TIME` between two lists with --watch")
	cmd.AddCommand(newLocksRelease(&l.asker))
	return cmd
}

// releaser is a command that releases a lock by force.
type releaser struct {
	*asker
	force bool
}

func (r *releaser) addTo(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&r.force, "force", false, "release it although its holder is not stopped")
}

// release calls a method that releases by force, and prints whether the lock was held.
func (r *releaser) release(cmd *cobra.Command, method string, params wire.Pairs) error {
	if !r.force {
		return errors.New("its holder is not stopped, so two clients could do the same work; use --force to release the lock anyway")
	}
	answer, err := r.ask(cmd.Context(), method, params)
	return r.show(cmd, "released", answer, err)
}

func newLocksRelease(a *asker) *cobra.Command {
	r := releaser{asker: a}
	var bucket string
	cmd := &cobra.Command{
		Use:   "release NAME --force",
		Short: "Release a lock without its token",
		Long: `Release a named lock without its token. The command prints true. If nobody held
the lock, it prints false and exits with code 3. The holder is not stopped, but
its token can no longer renew or release the lock. The next holder has a higher
fence, so a database can refuse writes of the earlier one.`,
		Example:           "  coatcheck locks release nightly --force",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeLock,
		RunE: func(cmd *cobra.Command, args []string) error {
			return r.release(cmd, "lock.force_release", wire.Pairs{pair("name", args[0]), pair("bucket", bucket)})
		},
	}
	cmd.Flags().StringVar(&bucket, "bucket", "", "`NAME` of the bucket that the lock is in")
	r.addTo(cmd)
	return cmd
}
