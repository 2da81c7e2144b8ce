package cli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/migrate"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// migrationOptions holds the flags shared by import and export.
type migrationOptions struct {
	prefixFlags
	php      migrate.PHP
	stateDir string
}

func (s *migrationOptions) addFlags(cmd *cobra.Command) {
	s.register(cmd)
	s.php.Format = migrate.Native
	flags := cmd.Flags()
	flags.Var(&s.php.Format, "format", "`NAME` of the software that manages the sessions: php, laravel, symfony or magento")
	flags.StringVar(&s.php.User, "user", "www-data", "`NAME` or UID of the user that runs PHP")
	flags.DurationVar(&s.php.Lifetime, "lifetime", 0, "the site's session lifetime, for files and keys without a TTL (default 24m, or 2h for Laravel)")
	flags.StringVar(&s.stateDir, "state-dir", "", "`DIRECTORY` that records earlier runs (default $XDG_STATE_HOME/coatcheck or ~/.local/state/coatcheck)")
}

// resolvePrefix returns the prefix of the sessions in coatcheck. Without --save-path, a site that
// used a directory is expected to keep it in session.save_path. The framework packages never
// derive their prefix from a directory.
func (s *migrationOptions) resolvePrefix(cmd *cobra.Command, addresses ...string) (string, error) {
	if s.php.Format == migrate.Laravel || s.php.Format == migrate.Symfony {
		if s.prefix == "" || cmd.Flags().Changed("save-path") {
			return "", errors.New("name the application's session namespace in coatcheck with --prefix alone, such as --prefix shop")
		}
		return s.prefix, nil
	}
	if cmd.Flags().Changed("save-path") {
		return migrate.TrustedSessionPrefix(s.savePath, s.prefix)
	}
	common := s.prefix
	for n, address := range addresses {
		prefix, err := migrate.TrustedSessionPrefix(address, s.prefix)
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

// resolveUserName returns --user as the daemon stores it.
func (s *migrationOptions) resolveUserName() string {
	if account, err := user.LookupId(s.php.User); err == nil {
		return account.Username
	}
	return s.php.User
}

// loadHistory returns the history of the migration that the parts identify.
func (s *migrationOptions) loadHistory(parts ...any) (*migrate.History, error) {
	dir := s.stateDir
	if strings.HasPrefix(dir, "~") {
		return nil, errors.New("~ is not expanded in --state-dir: write the absolute path")
	}
	if dir == "" {
		home := os.Getenv("HOME")
		if account, err := user.Current(); home == "" && err == nil {
			home = account.HomeDir // system services have no HOME
		}
		dir = filepath.Join(cmp.Or(os.Getenv("XDG_STATE_HOME"), home+"/.local/state"), "coatcheck")
	}
	history, err := migrate.LoadHistory(dir, fmt.Sprintf("%q", parts))
	if err != nil {
		return nil, fmt.Errorf("read the record of earlier runs: %w; pass a private, writable --state-dir", err)
	}
	return history, nil
}

const addressHelp = `Addresses use session.save_path syntax:

  tcp://127.0.0.1:6379?database=2&prefix=SHOP:   Redis
  tls://redis:6379 or unix:///run/redis.sock     Redis
  memcached://127.0.0.1:11211?prefix=SHOP.       memcached
  /var/lib/php/sessions                          files

Sessions in coatcheck belong to the user that runs PHP (--user), and a directory
selects the same namespace as it does in session.save_path. If PHP uses another
session.save_path with coatcheck, pass it as --save-path, even if it is empty.
With --format laravel or symfony, --prefix is required, and is the package's
session prefix. In Laravel, php artisan coatcheck:status shows it.

Pass the Redis password in REDISCLI_AUTH. A password in the address is rejected,
because it is visible to other users in the process list.`

type importer struct {
	remote
	migrationOptions
	once, dryRun, force bool
	isUserAssumed       bool // --user was not passed
}

func newImport() *cobra.Command {
	var i importer
	cmd := &cobra.Command{
		Use:   "import {ADDRESS... | -- COMMAND...}",
		Short: "Import sessions from Redis, memcached, files or a database",
		Long: `Import sessions from another handler without logging users out.

After the initial pass, the command prints the settings that switch PHP to
coatcheck, and keeps copying. Once you apply them, requests block until a final
pass has scanned the whole source. The command and --dry-run say how long that
takes, and stop if it is 30 s or more. In that case, use dual writes, or --once
with PHP stopped.

With several web hosts, run the command on each, and reload them together: the
final passes wait up to 20 s for the last host to switch. A rolling or blue/green
switch loses writes and logs users out, even if the command succeeds. For those,
see "Dual writes" in /usr/share/doc/coatcheck/migration.md.

The command fails if a source has no sessions, if a session cannot be copied, if
the sessions do not fit in the store, or if copies may have been evicted. If they
exceed their guaranteed share of memory, it warns and names the limit they need.
It is safe to rerun: it never overwrites a session that PHP has used in
coatcheck, and never revives one that was logged out, unless the daemon has had
to evict sessions since.

To read a database, pass its client after --. The client runs once for each pass,
and must print a line for each session, without a header: the ID, the expiry as
a Unix time, and the data in hexadecimal (base64 for Laravel), separated by a tab
or |. --timeout limits the wait for each line.

` + addressHelp,
		Example: "  coatcheck import --dry-run tcp://127.0.0.1:6379\n  coatcheck import tcp://127.0.0.1:6379\n" +
			"  coatcheck import --format laravel --prefix NAMESPACE /srv/shop/storage/framework/sessions\n" +
			"  coatcheck import --format laravel --prefix NAMESPACE -- mariadb shop -NBe 'select id, last_activity + 7200, payload from sessions'",
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return i.run(ctx, cmd, args)
		},
	}
	i.migrationOptions.addFlags(cmd)
	i.addConnectionFlags(cmd.Flags())
	cmd.Flags().BoolVar(&i.once, "once", false, "run a single pass without waiting for PHP to switch handlers")
	cmd.Flags().BoolVar(&i.dryRun, "dry-run", false, "count sessions, and predict their memory and the wait, without importing them")
	cmd.Flags().BoolVar(&i.force, "force", false, "continue even if a source is empty or sessions are lost")
	return cmd
}

func (i *importer) run(ctx context.Context, cmd *cobra.Command, args []string) error {
	meter := startSessionProgress(cmd.ErrOrStderr())
	defer meter.stop()
	job := migrate.Import{Owner: i.resolveUserName(), AllowEmpty: i.force, Progress: meter.set}
	var addresses []string
	switch dash := cmd.ArgsLenAtDash(); {
	case dash > 0:
		return errors.New("pass either addresses or a command after --, but not both")
	case dash < 0:
		for _, address := range args {
			addresses = append(addresses, migrate.AddScheme(address))
		}
	default:
		job.Sources = []migrate.Source{migrate.Query{Command: args, PHP: i.php, Timeout: i.timeout, Stderr: cmd.ErrOrStderr()}}
	}
	var err error
	if job.Prefix, err = i.resolvePrefix(cmd, addresses...); err != nil {
		return wrapFailure(err)
	}
	i.user = i.php.User
	if job.To, err = i.dial(ctx); err != nil {
		return err
	}
	defer job.To.Close()
	if err := i.checkUser(ctx, job.To); err != nil {
		return err
	}
	i.isUserAssumed = !cmd.Flags().Changed("user")
	if err := i.checkAssumedUser(addresses); err != nil {
		return wrapFailure(err)
	}
	i.php.MaxSessionBytes = job.To.MaxFrame()
	i.php.Timeout = i.timeout
	for _, address := range addresses {
		source, err := migrate.Open(address, i.php)
		if err != nil {
			return wrapFailure(err)
		}
		defer source.Close()
		job.Sources = append(job.Sources, source)
	}
	if !i.dryRun {
		if job.History, err = i.loadHistory("import", i.socket, i.user, job.Prefix, i.php.Format, job.Sources); err != nil {
			return wrapFailure(err)
		}
	}
	return wrapFailure(i.runPasses(ctx, cmd.OutOrStdout(), &job))
}

// checkUser refuses an owner whose sessions PHP could not open. Only the daemon knows the aliases.
func (i *importer) checkUser(ctx context.Context, daemon *client.Client) error {
	ctx, cancel := context.WithTimeout(ctx, i.timeout)
	defer cancel()
	var report status.Report
	if err := daemon.CallInto(ctx, wire.ServerStatus.String(), nil, &report); err != nil {
		return wrapCallError(err)
	}
	if report.IsUserUnknown || i.user == "" { // an empty name would select the command's own user
		return wrapFailure(fmt.Errorf("user %q is neither an account nor an owner in session.user_aliases; "+
			"pass the UID that runs PHP, such as --user 33, so that PHP can open the sessions", i.user))
	}
	return nil
}

// checkAssumedUser refuses the default of --user unless something confirms it. Only files record their
// owner, which planImport checks.
func (i *importer) checkAssumedUser(addresses []string) error {
	hasOnlyFiles := len(addresses) > 0 && !slices.ContainsFunc(addresses, func(a string) bool { return !migrate.IsDirectory(a) })
	if !i.isUserAssumed || hasOnlyFiles {
		return nil
	}
	if _, err := user.Lookup(i.user); err != nil {
		return nil //nolint:nilerr // checkUser has found the name in session.user_aliases
	}
	users := migrate.FindPHPUsers()
	if slices.Equal(users, []string{i.user}) {
		return nil
	}
	finding := "no php-fpm pool was found on this host"
	if len(users) > 0 {
		finding = fmt.Sprintf("PHP runs as %q on this host", users)
	}
	return fmt.Errorf("%s; %s", finding, passUserAdvice)
}

const passUserAdvice = "pass --user with the user that runs this site, because no other can open the imported sessions"

func (i *importer) runPasses(ctx context.Context, out io.Writer, job *migrate.Import) error {
	fmt.Fprintf(out, "Namespace: user %s, prefix %q\n", i.user, job.Prefix)
	switch {
	case i.dryRun:
		return i.runPreview(ctx, out, job)
	case i.once:
		return i.runOnce(ctx, out, job)
	}
	return i.runUntilCutover(ctx, out, job)
}

// importPlan is what a scan of the sources predicts.
type importPlan struct {
	memory migrate.Memory
	wait   time.Duration // of requests, for the final pass
}

func (p importPlan) printWait(out io.Writer) {
	fmt.Fprintf(out, "At the switch, requests will wait for about %s after the running ones have finished.\n", display.FormatDuration(p.wait))
	fmt.Fprintf(out, "All hosts must finish theirs and switch within %s. A rolling switch loses sessions.\n", display.FormatDuration(migrate.SwitchWindow(p.wait)))
}

const slowScanAdvice = `Use dual writes, or stop PHP on all hosts and run this command with --once.
See "Dual writes" in /usr/share/doc/coatcheck/migration.md`

// planImport returns an error if the import of the scanned sessions cannot succeed.
func (i *importer) planImport(ctx context.Context, job *migrate.Import, scan migrate.Stats) (importPlan, error) {
	if foreign := scan.Outcomes[migrate.OtherOwner]; foreign > 0 && i.isUserAssumed {
		return importPlan{}, fmt.Errorf("%d session files do not belong to %s; %s", foreign, i.user, passUserAdvice)
	}
	wait := scan.PredictWait()
	if wouldTimeOut := !i.once && migrate.SwitchWindow(wait) <= 0; wouldTimeOut {
		return importPlan{}, fmt.Errorf("requests would time out at the switch, because the final pass would block them for about %s\n%s",
			wait, slowScanAdvice)
	}
	memory, err := job.PredictMemory(ctx, scan)
	if err != nil {
		return importPlan{}, err
	}
	return importPlan{memory: memory, wait: wait}, memory.CheckFit()
}

func (i *importer) runPreview(ctx context.Context, out io.Writer, job *migrate.Import) error {
	scan, err := i.runPass(ctx, out, job, job.Scan)
	if err != nil {
		return err
	}
	plan, err := i.planImport(ctx, job, scan)
	if err != nil {
		return err
	}
	printWarning(out, plan.memory.CheckShare())
	if !i.once {
		plan.printWait(out)
	}
	i.printSettings(out, job.Prefix)
	return nil
}

func (i *importer) runOnce(ctx context.Context, out io.Writer, job *migrate.Import) error {
	plan, err := i.runFirstPass(ctx, out, job)
	if err != nil {
		return err
	}
	if err := job.CheckEvictions(ctx, plan.memory); err != nil {
		return err
	}
	i.printSettings(out, job.Prefix)
	return nil
}

// runFirstPass scans the sources before it copies them. An import that failed halfway would leave the
// store full, at the expense of other sites.
func (i *importer) runFirstPass(ctx context.Context, out io.Writer, job *migrate.Import) (importPlan, error) {
	fmt.Fprintln(out, "Counting the sessions...")
	scan, err := job.Scan(ctx)
	if err != nil && !errors.Is(err, migrate.ErrNoSessions) { // the pass explains an empty source
		return importPlan{}, err
	}
	plan, err := i.planImport(ctx, job, scan)
	if err != nil {
		return importPlan{}, err
	}
	fmt.Fprintf(out, "Copying %d sessions...\n", scan.Scanned)
	if _, err := i.runPass(ctx, out, job, job.RunPass); err != nil {
		return importPlan{}, err
	}
	memory, err := job.FetchMemory(ctx)
	if err != nil {
		return importPlan{}, err
	}
	printWarning(out, memory.CheckShare())
	return plan, nil
}

// printWarning prints err unless it is nil.
func printWarning(out io.Writer, err error) {
	if err != nil {
		fmt.Fprintf(out, "Warning: %v\n", err)
	}
}

// runUntilCutover copies sessions until PHP has switched to coatcheck on every host.
func (i *importer) runUntilCutover(ctx context.Context, out io.Writer, job *migrate.Import) error {
	cutover, err := i.newCutover(job)
	if err != nil {
		return err
	}
	if err := cutover.Join(ctx); err != nil {
		return err
	}
	plan, err := i.runFirstPass(ctx, out, job)
	if err != nil {
		return err
	}
	if err := job.CheckEvictions(ctx, plan.memory); err != nil && !i.force {
		return err
	}
	// Later errors do not stop the import: the operator may be switching, and needs the final pass.
	afterCatchUp := func(passErr error) {
		printWarning(out, errors.Join(passErr, job.History.Save(), cutover.Renew(ctx), job.CheckEvictions(ctx, plan.memory)))
	}
	// Much may have changed during the first pass, and requests must not wait for all of it.
	_, err = job.RunPass(ctx)
	afterCatchUp(err)

	// The hold must be in place before the operator applies the settings.
	if _, err := job.Hold(ctx); err != nil {
		return err
	}
	hosts, err := cutover.ListPendingHosts(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "Hosts that have started this import: %s\n", strings.Join(hosts, ", "))
	i.printSettings(out, job.Prefix)
	plan.printWait(out)
	fmt.Fprintln(out, "Apply the settings now, and reload php-fpm. Waiting for the first request...")
	switchedAt, err := job.CopyUntilSwitch(ctx, afterCatchUp)
	if err != nil {
		return fmt.Errorf("interrupted before PHP switched to coatcheck: %w; rerun the import to pick up later changes", err)
	}

	fmt.Fprintln(out, "PHP has switched to coatcheck. The final pass runs when all hosts have switched.")
	finalPass := func(ctx context.Context) (migrate.Stats, error) { return job.RunFinalPass(ctx, switchedAt) }
	var passErr error
	cutoverErr := cutover.Complete(ctx, switchedAt, func() { _, passErr = i.runPass(ctx, out, job, finalPass) })
	evictionErr := job.CheckEvictions(ctx, plan.memory)
	fmt.Fprintf(out, "Requests waited for up to %s.\n", display.FormatDuration(time.Since(switchedAt)))
	if err := errors.Join(cutoverErr, passErr); err != nil {
		return fmt.Errorf("%w\n%s", errors.Join(err, evictionErr), incompleteCutoverAdvice)
	}
	if evictionErr != nil {
		return evictionErr
	}
	return job.History.Discard()
}

const incompleteCutoverAdvice = `This host now serves sessions from coatcheck. A session may be stale if it changed
in the source after the last successful pass, as on a host that switched late:
its user can lose that change or login, and a logout can be undone.
Switch any remaining host now, then repeat this command with --once on every host.
That repairs the sessions that nobody has used in coatcheck yet. For the others,
see "If the switch fails" in /usr/share/doc/coatcheck/migration.md`

func (i *importer) newCutover(job *migrate.Import) (*migrate.Cutover, error) {
	hostName, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("read the host name: %w", err)
	}
	// Copies of a disk image may share the name, and containers share the boot ID.
	hostID := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", clock.ReadHost().BootID, hostName, i.socket))
	return &migrate.Cutover{
		Daemon:    job.To,
		Namespace: i.resolveUserName() + ":" + job.Prefix,
		HostName:  hostName,
		HostID:    hex.EncodeToString(hostID[:]),
	}, nil
}

// printSettings prints the settings that select the namespace of the imported sessions. It prints
// defaults as well, because they must replace the settings of the old handler.
func (i *importer) printSettings(out io.Writer, prefix string) {
	var place, socket string
	var lines []string
	switch i.php.Format {
	case migrate.Native, migrate.Magento:
		place = "php.ini, and wherever the pool or the application overrides them"
		socket = "coatcheck.socket = %q"
		lines = []string{
			"session.save_handler = coatcheck",
			fmt.Sprintf("session.save_path = %q", migrate.SavePathFor(prefix, i.prefix)),
			fmt.Sprintf("coatcheck.prefix = %q", i.prefix),
		}
	case migrate.Laravel:
		place = "the application's php-fpm pool, where they switch only the application with this session_prefix"
		socket = "; its .env must have COATCHECK_DSN=%q"
		lines = []string{fmt.Sprintf("env[COATCHECK_SWITCH] = %q", prefix)}
	case migrate.Symfony:
		place = "config/packages; deploy them as in /usr/share/doc/coatcheck/migration.md"
		socket = "    dsn: %q"
		lines = []string{
			"framework:", "    session:", "        handler_id: coatcheck.session_handler",
			"coatcheck:", "    session:", fmt.Sprintf("        prefix: %q", prefix),
		}
	}
	if i.socket != config.Default().Socket {
		lines = append(lines, fmt.Sprintf(socket, i.socket))
	}
	if i.php.Format == migrate.Magento {
		lifetime := cmp.Or(i.php.Lifetime, magentoCookieLifetime)
		lines = append(lines, fmt.Sprintf("session.gc_maxlifetime = %.0f", lifetime.Seconds()), magentoLockWait, "", magentoInstructions)
	}
	fmt.Fprintf(out, "Settings for %s:\n\n%s\n\n", place, strings.Join(lines, "\n"))
}

// magentoCookieLifetime is Magento's default, which its Redis handler uses in place of PHP's setting.
const magentoCookieLifetime = time.Hour

// magentoLockWait is the timeout of Magento's nginx configuration. Its Redis handler stores the changes
// of a request that stops waiting, whereas here the lock holder would overwrite them.
const magentoLockWait = "coatcheck.lock_wait = 600"

const magentoInstructions = `session.gc_maxlifetime must be at least the shop's longest cookie lifetime.
Magento: also override the handler of app/etc/env.php in the pool, with
env[MAGENTO_DC_SESSION__SAVE] = files. See /usr/share/doc/coatcheck/applications.md.
OpenMage: also set <session_save> to coatcheck in app/etc/local.xml. It uses its
own var/session as session.save_path, so import with that path as --save-path.`

type importPass func(context.Context) (migrate.Stats, error)

// runPass runs one import pass, records it, and prints a summary.
func (i *importer) runPass(ctx context.Context, out io.Writer, job *migrate.Import, pass importPass) (migrate.Stats, error) {
	start := time.Now()
	stats, err := pass(ctx)
	if !i.dryRun {
		err = errors.Join(err, job.History.Save())
	}
	elapsed := display.FormatDuration(time.Since(start))
	fmt.Fprintf(out, "%d sessions, %s (%s)\n%s", stats.Scanned, display.FormatSize(stats.Bytes), elapsed, stats.Outcomes)
	if errors.Is(err, migrate.ErrNoSessions) {
		return stats, fmt.Errorf("%w; check the source, --format, --user and --lifetime, or pass --force if it is really empty", err)
	}
	if lost := stats.Outcomes.Lost(); err == nil && lost > 0 && !i.force {
		return stats, fmt.Errorf("%d sessions were not copied; fix the cause above and rerun, or pass --force to log their users out", lost)
	}
	return stats, err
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
Sessions that were logged out in coatcheck are deleted from the destination.
Newer sessions there are not overwritten, and a rerun copies only later changes.

For a lossless migration, stop php-fpm, change session.save_handler, run this
command, and then start php-fpm.

` + addressHelp,
		Example: "  coatcheck export tcp://127.0.0.1:6379",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return wrapFailure(e.run(cmd, migrate.AddScheme(args[0])))
		},
	}
	e.addFlags(cmd)
	e.source.addFlags(cmd.Flags())
	cmd.Flags().StringVar(&e.tenant, "tenant", "default", "`NAME` of the tenant to export")
	cmd.Flags().StringVar(&e.owner, "owner", "", "`NAME` of the user that owns the sessions in coatcheck, if --user is an alias")
	return cmd
}

func (e *exporter) run(cmd *cobra.Command, address string) error {
	prefix, err := e.resolvePrefix(cmd, address)
	if err != nil {
		return err
	}
	scope := exportScope{tenant: e.tenant, owner: cmp.Or(e.owner, e.resolveUserName()), prefix: prefix}
	e.php.LockTimeout = e.source.timeout
	e.php.Timeout = e.source.timeout
	destination, err := migrate.Open(address, e.php)
	if err != nil {
		return err
	}
	history, err := e.loadHistory("export", scope, e.php.Format, destination)
	if err != nil {
		return errors.Join(err, destination.Close())
	}
	job, err := migrate.NewExport(cmd.Context(), destination, history)
	if err != nil {
		return errors.Join(err, destination.Close())
	}
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "Namespace: user %s, prefix %q\n", scope.owner, prefix)
	copyErr := e.copySessions(cmd, job, scope)
	if err := destination.Close(); err != nil {
		return errors.Join(copyErr, err)
	}
	fmt.Fprint(out, job.Outcomes)
	if job.Outcomes[migrate.AlreadyExported] > 0 {
		fmt.Fprintf(out, "If the destination has lost its data, delete %s and rerun.\n", history.Path)
	}
	if lost := job.Outcomes.Lost(); copyErr == nil && lost > 0 {
		copyErr = fmt.Errorf("%d sessions or logouts were not exported; fix the cause above and rerun", lost)
	}
	return errors.Join(copyErr, history.Save())
}

// exportScope is the sessions of one user in one namespace.
type exportScope struct{ tenant, owner, prefix string }

// copySessions exports the sessions in scope, and fails if there are none.
func (e *exporter) copySessions(cmd *cobra.Command, job *migrate.Export, scope exportScope) error {
	meter := startSessionProgress(cmd.ErrOrStderr())
	defer meter.stop()
	counts := make(map[exportScope]int)
	err := e.source.forEachRecord(cmd.Context(), func(record []byte, _ bool) error {
		s, ok, err := store.DecodeSession(record, time.Now().UnixMilli())
		if err != nil || !ok {
			return err
		}
		found := exportScope{tenant: s.Keyspace.Tenant, owner: s.Owner, prefix: s.Keyspace.Bucket}
		counts[found]++
		if found != scope {
			return nil
		}
		meter.set(counts[scope])
		return job.Apply(cmd.Context(), s)
	})
	if err != nil || counts[scope] > 0 {
		return err
	}
	var others []string
	for k := range counts {
		others = append(others, fmt.Sprintf("\n  tenant %s, user %s, prefix %q", k.tenant, k.owner, k.prefix))
	}
	slices.Sort(others)
	return fmt.Errorf("%w in this namespace; select another with --tenant, --owner, --save-path or --prefix%s",
		migrate.ErrNoSessions, strings.Join(others, ""))
}
