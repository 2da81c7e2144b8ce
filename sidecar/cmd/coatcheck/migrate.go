package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"os/user"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/migrate"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// migrationOptions holds the flags shared by import and export.
type migrationOptions struct {
	prefixFlags
	php migrate.PHP
}

func (s *migrationOptions) addFlags(cmd *cobra.Command) {
	s.register(cmd)
	cmd.Flags().StringVar(&s.php.User, "user", "www-data", "`NAME` or UID of the user that runs PHP")
	cmd.Flags().DurationVar(&s.php.Lifetime, "lifetime", 24*time.Minute, "session lifetime (session.gc_maxlifetime), for stores without TTLs")
}

// resolvePrefix returns the prefix of the sessions in coatcheck. Without --save-path, a site that
// used a directory is expected to keep it in session.save_path.
func (s *migrationOptions) resolvePrefix(cmd *cobra.Command, addresses ...string) (string, error) {
	if cmd.Flags().Changed("save-path") {
		return migrate.SessionPrefix(s.savePath, s.prefix)
	}
	var common string
	for n, address := range addresses {
		prefix, err := migrate.SessionPrefix(address, s.prefix)
		if err != nil {
			return "", err
		}
		if n > 0 && prefix != common {
			return "", fmt.Errorf("the addresses select different namespaces, %q and %q: "+
				"run one import for each, or combine them with --save-path", common, prefix)
		}
		common = prefix
	}
	return common, nil
}

const addressHelp = `Addresses use session.save_path syntax:

  tcp://127.0.0.1:6379?database=2&prefix=SHOP:   phpredis
  tls://redis:6379 or unix:///run/redis.sock     phpredis
  memcached://127.0.0.1:11211?prefix=SHOP.       php-memcached
  /var/lib/php/sessions                          files handler

Sessions in coatcheck belong to the user that runs PHP (--user), and a directory
selects the same namespace as it does in session.save_path. If PHP uses another
session.save_path with coatcheck, pass it as --save-path, even if it is empty.

Pass the Redis password in REDISCLI_AUTH. A password in the address is visible
to other users in the process list.`

type importer struct {
	remote
	migrationOptions
	once, dryRun bool
}

func newImport() *cobra.Command {
	var i importer
	cmd := &cobra.Command{
		Use:   "import ADDRESS...",
		Short: "Import sessions from Redis, memcached or files",
		Long: `Import sessions from another handler without downtime or logging users out.

After the initial pass, you are prompted to set session.save_handler to
coatcheck and reload php-fpm. Requests then block until a final incremental pass
completes, usually in under a second. Newer sessions in coatcheck are never
overwritten, so it is safe to rerun the command.

` + addressHelp,
		Example: "  coatcheck import --dry-run tcp://127.0.0.1:6379\n  coatcheck import tcp://127.0.0.1:6379",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return i.run(ctx, cmd, args)
		},
	}
	i.migrationOptions.addFlags(cmd)
	i.addConnectionFlags(cmd.Flags())
	cmd.Flags().BoolVar(&i.once, "once", false, "run a single pass without waiting for PHP to switch handlers")
	cmd.Flags().BoolVar(&i.dryRun, "dry-run", false, "count sessions without importing them")
	return cmd
}

func (i *importer) run(ctx context.Context, cmd *cobra.Command, args []string) error {
	job := migrate.Import{DryRun: i.dryRun, Progress: newProgressPrinter(cmd.ErrOrStderr())}
	for _, address := range args {
		source, err := migrate.Open(address, i.php)
		if err != nil {
			return wrapFailure(err)
		}
		defer source.Close()
		job.Sources = append(job.Sources, source)
	}
	var err error
	if job.Prefix, err = i.resolvePrefix(cmd, args...); err != nil {
		return wrapFailure(err)
	}
	i.user = i.php.User
	if job.To, err = i.dial(ctx); err != nil {
		return err
	}
	defer job.To.Close()
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "Namespace: user %s, prefix %q\n", i.user, job.Prefix)
	if err := i.runPass(ctx, out, &job); err != nil || i.once || i.dryRun {
		return err
	}
	if _, err := job.Hold(ctx); err != nil {
		return wrapFailure(err)
	}
	fmt.Fprintln(out, "Now set session.save_handler = coatcheck in php.ini, and reload php-fpm. Waiting for the first request...")
	if err := waitForCutover(ctx, &job); err != nil {
		return wrapFailure(err)
	}
	fmt.Fprintln(out, "PHP has switched to coatcheck. Running the final pass.")
	return i.runPass(ctx, out, &job)
}

// waitForCutover returns once a PHP request is blocked waiting for the final pass.
func waitForCutover(ctx context.Context, job *migrate.Import) error {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return errors.New("interrupted before PHP switched to coatcheck; rerun the import to pick up later changes")
		}
		if blocked, err := job.Hold(ctx); err != nil || blocked > 0 {
			return err
		}
	}
}

// runPass runs one import pass and prints a summary.
func (i *importer) runPass(ctx context.Context, out io.Writer, job *migrate.Import) error {
	start := time.Now()
	stats, err := job.RunPass(ctx)
	verb := "copied"
	if i.dryRun {
		verb = "to copy"
	}
	fmt.Fprintf(out, "%d sessions, %s: %d %s", stats.Scanned, formatMegabytes(stats.Bytes), stats.Copied, verb)
	for _, part := range []struct {
		n     int
		label string
	}{
		{stats.Removed, "removed (deleted from the source)"},
		{stats.Newer, "skipped (newer in coatcheck)"},
		{stats.TooLarge, "NOT copied (larger than limits.max_frame)"},
	} {
		if part.n > 0 {
			fmt.Fprintf(out, ", %d %s", part.n, part.label)
		}
	}
	fmt.Fprintf(out, " (%s)\n", time.Since(start).Round(time.Millisecond))
	return wrapFailure(err)
}

// newProgressPrinter returns a rate-limited progress callback, or nil if w is not a terminal.
func newProgressPrinter(w io.Writer) func(n int) {
	if !isTerminal(w) {
		return nil
	}
	var lastUpdate time.Time
	return func(n int) {
		if time.Since(lastUpdate) > 100*time.Millisecond {
			lastUpdate = time.Now()
			fmt.Fprintf(w, "\r%d sessions\x1b[K\r", n)
		}
	}
}

type exporter struct {
	migrationOptions
	source        dumpReader
	tenant, owner string
}

func newExport() *cobra.Command {
	e := exporter{source: dumpReader{sessionsOnly: true}}
	cmd := &cobra.Command{
		Use:   "export ADDRESS",
		Short: "Export sessions to Redis, memcached or files",
		Long: `Export sessions from a standalone daemon, or from a whole cluster through any of
its nodes, to another session handler. Run it as root or as the daemon's user.
Newer sessions in the destination are not overwritten.

For a lossless migration, stop php-fpm, change session.save_handler, run this
command, and then start php-fpm.

` + addressHelp,
		Example: "  coatcheck export tcp://127.0.0.1:6379",
		Args:    cobra.ExactArgs(1),
		RunE:    func(cmd *cobra.Command, args []string) error { return wrapFailure(e.run(cmd, args[0])) },
	}
	e.addFlags(cmd)
	e.source.addFlags(cmd.Flags())
	cmd.Flags().StringVar(&e.tenant, "tenant", "default", "`NAME` of the tenant to export")
	cmd.Flags().StringVar(&e.owner, "owner", "", "`NAME` of the user that owns the sessions in coatcheck, if --user is an alias")
	return cmd
}

func (e *exporter) run(cmd *cobra.Command, address string) error {
	destination, err := migrate.Open(address, e.php)
	if err != nil {
		return err
	}
	copied, newer, err := e.copySessions(cmd, destination, address)
	if err := errors.Join(err, destination.Close()); err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%d sessions copied, %d skipped (newer in the destination)\n", copied, newer)
	return err
}

// copySessions returns how many sessions it copied, and how many are newer in the destination.
func (e *exporter) copySessions(cmd *cobra.Command, destination migrate.Store, address string) (copied, newer int, err error) {
	prefix, err := e.resolvePrefix(cmd, address)
	if err != nil {
		return 0, 0, err
	}
	name := e.php.User
	if account, err := user.LookupId(name); err == nil {
		name = account.Username // as the daemon stores it
	}
	namespace := command.Namespace{User: cmp.Or(e.owner, name), Prefix: prefix}
	fmt.Fprintf(cmd.OutOrStdout(), "Namespace: user %s, prefix %q\n", namespace.User, prefix)
	existingExpiry := make(map[string]time.Time) // by session ID
	err = destination.Each(cmd.Context(), func(s migrate.Session) error {
		existingExpiry[s.ID] = s.Expires
		return nil
	})
	if err != nil {
		return 0, 0, err
	}
	printProgress := newProgressPrinter(cmd.ErrOrStderr())
	keyspace := command.Keyspace{Tenant: e.tenant, Bucket: namespace.Bucket()}
	err = e.source.forEachRecord(cmd.Context(), func(record []byte, _ bool) error {
		s, live, err := store.DecodeSession(record, time.Now().UnixMilli())
		if err != nil || !live || s.Keyspace != keyspace {
			return err
		}
		session := migrate.Session{ID: s.ID, Data: s.Data, Expires: time.UnixMilli(s.ExpiresAt)}
		if existingExpiry[s.ID].After(session.Expires) {
			newer++
			return nil
		}
		if err := destination.Put(cmd.Context(), session); err != nil {
			return err
		}
		copied++
		if printProgress != nil {
			printProgress(copied)
		}
		return nil
	})
	if err != nil {
		return 0, 0, fmt.Errorf("after %d sessions: %w", copied, err)
	}
	return copied, newer, nil
}
