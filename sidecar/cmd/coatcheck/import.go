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

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/migrate"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// stores is what import and export share: where the sessions are.
type stores struct {
	prefixFlags
	php migrate.PHP
}

func (s *stores) addTo(cmd *cobra.Command) {
	s.register(cmd)
	cmd.Flags().StringVar(&s.php.User, "user", "www-data", "`NAME` or UID of the user that runs PHP")
	cmd.Flags().DurationVar(&s.php.Lifetime, "lifetime", 24*time.Minute, "`TIME` until a session expires (session.gc_maxlifetime), for stores that do not report it")
}

// resolvePrefix returns the prefix of the sessions in coatcheck. Without --save-path, a site that
// used a directory is expected to keep it in session.save_path.
func (s *stores) resolvePrefix(cmd *cobra.Command, addresses ...string) (string, error) {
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

const addresses = `An address has the form of session.save_path:

  tcp://127.0.0.1:6379?database=2&prefix=SHOP:   phpredis
  tls://redis:6379 or unix:///run/redis.sock     phpredis
  memcached://127.0.0.1:11211?prefix=SHOP.       php-memcached
  /var/lib/php/sessions                          PHP's handler "files"

Sessions in coatcheck belong to the user that runs PHP (--user), and a directory
selects the same namespace as it does in session.save_path. If PHP uses another
session.save_path with coatcheck, pass it as --save-path, even if it is empty.

Put the password of Redis into the variable REDISCLI_AUTH. Other users could see
it in the address, in the list of processes.`

type importer struct {
	asker
	stores
	once, dryRun bool
}

func newImport() *cobra.Command {
	var i importer
	cmd := &cobra.Command{
		Use:   "import ADDRESS...",
		Short: "Move sessions from Redis, memcached or files to coatcheck",
		Long: `Copy the sessions of PHP's old handler while the site serves. Nobody is logged
out.

After the first copy, the command asks you to set session.save_handler to
coatcheck and to reload php-fpm. The first pages then wait until the latest
changes are copied too, usually for less than a second. After that, the command
ends. It does not replace sessions that are newer in coatcheck, so you can run
it again.

` + addresses,
		Example: "  coatcheck import --dry-run tcp://127.0.0.1:6379\n  coatcheck import tcp://127.0.0.1:6379",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return i.run(ctx, cmd, args)
		},
	}
	i.stores.addTo(cmd)
	i.asker.addTo(cmd.Flags())
	cmd.Flags().BoolVar(&i.once, "once", false, "copy once, and do not wait until PHP uses coatcheck")
	cmd.Flags().BoolVar(&i.dryRun, "dry-run", false, "only count what would be copied")
	return cmd
}

func (i *importer) run(ctx context.Context, cmd *cobra.Command, args []string) error {
	in := migrate.Import{DryRun: i.dryRun, Progress: progress(cmd.ErrOrStderr())}
	for _, address := range args {
		from, err := migrate.Open(address, i.php)
		if err != nil {
			return failed(err)
		}
		defer from.Close()
		in.From = append(in.From, from)
	}
	var err error
	if in.Prefix, err = i.resolvePrefix(cmd, args...); err != nil {
		return failed(err)
	}
	i.user = i.php.User
	if in.To, err = i.dial(ctx); err != nil {
		return err
	}
	defer in.To.Close()
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "Namespace: user %s, prefix %q\n", i.user, in.Prefix)
	if err := i.pass(ctx, out, &in); err != nil || i.once || i.dryRun {
		return err
	}
	if _, err := in.Hold(ctx); err != nil {
		return failed(err)
	}
	fmt.Fprintln(out, "Now set session.save_handler = coatcheck in php.ini, and reload php-fpm. This command ends by itself.")
	if err := awaitPages(ctx, &in); err != nil {
		return failed(err)
	}
	fmt.Fprintln(out, "PHP uses coatcheck now: copying the latest changes.")
	return i.pass(ctx, out, &in)
}

// awaitPages waits until PHP asks the daemon for a session. The page then waits for the last pass.
func awaitPages(ctx context.Context, in *migrate.Import) error {
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for {
		select {
		case <-look.C:
		case <-ctx.Done():
			return errors.New("interrupted before PHP used coatcheck: run it again, or users lose the changes made since the copy")
		}
		if waited, err := in.Hold(ctx); err != nil || waited > 0 {
			return err
		}
	}
}

// pass copies once and prints what it did.
func (i *importer) pass(ctx context.Context, out io.Writer, in *migrate.Import) error {
	began := time.Now()
	c, err := in.Pass(ctx)
	did := "copied"
	if i.dryRun {
		did = "to copy"
	}
	fmt.Fprintf(out, "%d sessions, %s: %d %s", c.Seen, megabytes(c.Bytes), c.Copied, did)
	for _, part := range []struct {
		n    int
		what string
	}{
		{c.Removed, "removed, because they have ended"},
		{c.Newer, "not copied, because they are newer in coatcheck"},
		{c.Large, "NOT copied, because they are larger than limits.max_frame"},
	} {
		if part.n > 0 {
			fmt.Fprintf(out, ", %d %s", part.n, part.what)
		}
	}
	fmt.Fprintf(out, " (%s)\n", time.Since(began).Round(time.Millisecond))
	return failed(err)
}

// progress returns a function that shows a number on a terminal, some times a second. Elsewhere it
// returns nil.
func progress(w io.Writer) func(n int) {
	if !isTerminal(w) {
		return nil
	}
	var shown time.Time
	return func(n int) {
		if time.Since(shown) > 100*time.Millisecond {
			shown = time.Now()
			fmt.Fprintf(w, "\r%d sessions\x1b[K\r", n)
		}
	}
}

type exporter struct {
	stores
	files
	dir, tenant, owner string
}

func newExport() *cobra.Command {
	var e exporter
	cmd := &cobra.Command{
		Use:   "export ADDRESS",
		Short: "Copy sessions from coatcheck to Redis, memcached or files",
		Long: `Copy the sessions from the daemon's data directory to another handler of PHP.
The daemon can serve meanwhile. Sessions that are newer in the other handler are
not replaced.

To lose no change, stop php-fpm, change session.save_handler, run this command,
and start php-fpm again.

` + addresses,
		Example: "  coatcheck export tcp://127.0.0.1:6379",
		Args:    cobra.ExactArgs(1),
		RunE:    func(cmd *cobra.Command, args []string) error { return failed(e.run(cmd, args[0])) },
	}
	e.stores.addTo(cmd)
	e.addKeys(cmd)
	addData(cmd, &e.dir)
	cmd.Flags().StringVar(&e.tenant, "tenant", "default", "`NAME` of the tenant that has the sessions")
	cmd.Flags().StringVar(&e.owner, "owner", "", "`NAME` of the user as \"coatcheck sessions\" lists it, if it differs from --user")
	return cmd
}

func (e *exporter) run(cmd *cobra.Command, address string) error {
	keys, err := e.keys()
	if err != nil {
		return err
	}
	to, err := migrate.Open(address, e.php)
	if err != nil {
		return err
	}
	defer to.Close()
	state, err := journal.Load(e.dir, keys)
	if err != nil {
		return err
	}
	prefix, err := e.resolvePrefix(cmd, address)
	if err != nil {
		return err
	}
	name := e.php.User
	if account, err := user.LookupId(name); err == nil {
		name = account.Username // as the daemon stores it
	}
	namespace := store.Namespace{User: cmp.Or(e.owner, name), Prefix: prefix}
	fmt.Fprintf(cmd.OutOrStdout(), "Namespace: user %s, prefix %q\n", namespace.User, prefix)
	there := make(map[string]time.Time) // when the sessions expire that the other store has
	err = to.Each(cmd.Context(), func(s migrate.Session) error {
		there[s.ID] = s.Expires
		return nil
	})
	if err != nil {
		return err
	}
	show := progress(cmd.ErrOrStderr())
	copied, newer := 0, 0
	for s := range migrate.Sessions(state, store.Space{Tenant: e.tenant, Bucket: namespace.Bucket()}) {
		if there[s.ID].After(s.Expires) {
			newer++
			continue
		}
		if err := to.Put(cmd.Context(), s); err != nil {
			return fmt.Errorf("after %d sessions: %w", copied, err)
		}
		if copied++; show != nil {
			show(copied)
		}
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%d sessions copied, %d not copied, because they are newer there\n", copied, newer)
	return err
}
