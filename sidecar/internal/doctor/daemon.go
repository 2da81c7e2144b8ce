package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/account"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const (
	fixRunAsRoot   = "Run coatcheck doctor as root."
	fixStartDaemon = "Run `systemctl start coatcheck` or start the daemon's container, and look for errors in its log."
	fixVersions    = "Install the same release of coatcheck and php-coatcheck, then restart coatcheck and php-fpm in that order."
	fixDaemonFirst = "Fix the daemon first, then check again."

	reloadDaemon = "run `systemctl reload coatcheck` or restart the daemon's container"
)

// daemon holds the daemon's reports. Each is valid if its error is nil. They are requested
// separately, because details need privileges and members need a responsive server.
type daemon struct {
	status      status.Report
	statusErr   error
	detailed    status.Report
	detailedErr error
	members     status.Report // only in a cluster
	membersErr  error
}

func queryDaemon(ctx context.Context, options Options) *daemon {
	query := func(params wire.Pairs, report *status.Report) error {
		ctx, cancel := context.WithTimeout(ctx, options.Timeout)
		defer cancel()
		c, err := client.Dial(ctx, options.Socket, "coatcheck/"+options.Version)
		if err != nil {
			return err
		}
		defer c.Close()
		return c.CallInto(ctx, wire.ServerStatus.String(), params, report)
	}
	d := new(daemon)
	if d.statusErr = query(nil, &d.status); d.statusErr != nil {
		return d
	}
	d.detailedErr = query(wire.Fields("details", true), &d.detailed)
	if d.status.Cluster == nil {
		return d
	}
	d.membersErr = query(wire.Fields("members", true), &d.members)
	if d.membersErr == nil && d.members.Cluster.Membership == nil {
		d.membersErr = errors.New(d.members.Cluster.MembersError)
	}
	return d
}

// role returns the daemon's cluster.role, which is empty in standalone mode.
func (d *daemon) role() string {
	if d.status.Cluster == nil {
		return ""
	}
	return d.status.Cluster.Role
}

func (d *daemon) check(r *Report, options Options) {
	subject := "daemon at " + options.Socket
	skipAll := func(fix, reason string, names ...string) {
		for _, name := range names {
			r.begin(name, subject).skip(fix, "%s", reason)
		}
	}
	if d.statusErr != nil {
		fix := d.explainUnreachable(r.begin("daemon", subject), options.Socket)
		skipAll(fix, "the daemon did not report its status", "version", "memory", "disk", "traffic", "cluster")
		return
	}
	if d.detailedErr != nil {
		fix := "Check that the daemon has the version of this command, and read its log."
		if isRefusal(d.detailedErr) {
			fix = fixRunAsRoot
		}
		r.begin("daemon", subject).skip(fix, "running, but its readiness is unknown: %v", d.detailedErr)
		skipAll(fix, "the daemon did not report its diagnostics", "memory", "disk", "traffic")
	} else {
		d.checkDetails(r, subject)
		d.checkTraffic(r.begin("traffic", subject))
	}
	d.checkVersion(r.begin("version", subject), options.Version)
	d.checkCluster(r.begin("cluster", subject))
}

// checkDetails runs the checks that the status page and top share; see ListProblems.
func (d *daemon) checkDetails(r *Report, subject string) {
	d.checkReadiness(r.begin("daemon", subject))
	d.checkMemory(r.begin("memory", subject))
	d.checkDisk(r.begin("disk", subject))
	d.checkBackup(r.begin("backup", subject))
	d.checkWorkers(r.begin("workers", subject))
	d.checkRedis(r.begin("redis", subject))
	d.checkSiteUser(r.begin("site_user", subject))
}

func isRefusal(err error) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Code == wire.Refused
}

// explainUnreachable records why the daemon did not respond, and returns the fix for the checks that
// depend on it. That this user may not connect says nothing about the daemon's health.
func (d *daemon) explainUnreachable(c check, socket string) (fix string) {
	if errors.Is(syscall.Access(socket, uint32(account.Write)), os.ErrPermission) || isRefusal(d.statusErr) {
		fix = "Run coatcheck doctor as root, and include root in allowed_uids if the socket has that setting."
		c.skip(fix, "%v", d.statusErr)
		return fix
	}
	c.fail(fixStartDaemon+" If it uses another socket, pass --socket.", "%v", d.statusErr)
	return fixDaemonFirst
}

func (d *daemon) uptime() string {
	return display.FormatMillis(d.status.UptimeMS)
}

func (d *daemon) checkReadiness(c check) {
	if reason := d.detailed.Details.NotReadyReason; reason != "" {
		c.fail("Apply the fixes for disk and cluster. If there are none, read the daemon's log.", "not ready: %s", reason)
		return
	}
	c.pass("ready, up for %s", d.uptime())
}

func (d *daemon) checkVersion(c check, version string) {
	if d.status.Version != version {
		c.warn("Run `systemctl restart coatcheck` to start the installed version.",
			"the daemon runs version %s, but this command is version %s", d.status.Version, version)
		return
	}
	c.pass("the daemon and this command are version %s", version)
}

// labeledSharePercent returns the part of a memory limit that labeled sessions are guaranteed: three
// quarters of what the values leave of the capacity.
func labeledSharePercent(unevictablePercent int64) int64 {
	const capacityPercent = 88 // the limit without the lock reserve and the largest near cache
	return (capacityPercent - max(capacityPercent/8, unevictablePercent)) * 3 / 4
}

// checkMemory ignores the cache and the sessions of first visits, which are expected to fill the limit.
func (d *daemon) checkMemory(c check) {
	if d.detailed.Contents == nil && d.role() == config.RoleAgent { // the check of the cluster has the cause
		c.skip("Fix the cluster first, then check again.", "the memory usage is unknown, because some groups did not respond")
		return
	}
	if d.detailed.Contents == nil {
		c.skip(fixDaemonFirst, "the memory usage is unknown: %s", d.detailed.Error)
		return
	}
	d.checkMemoryLimit(c, "memory.limit", d.detailed.Contents)
	for _, t := range d.detailed.Tenants {
		if t.MemoryDetails.IsTenantLimit {
			d.checkMemoryLimit(c, "tenants."+t.Name+".memory_limit", t.Contents)
		}
	}
}

func (d *daemon) checkMemoryLimit(c check, setting string, m *status.Contents) {
	where := "in coatcheck.toml, and " + reloadDaemon
	if d.role() != "" {
		where += " on one server at a time"
	}
	if m.MemoryLimit == 0 {
		c.warn(fmt.Sprintf("Set %s %s.", setting, where), "there is no memory limit, so a flood of sessions can kill the daemon")
		return
	}
	labeledPercent := m.LabeledBytes * 100 / m.MemoryLimit
	unevictablePercent := m.UnevictableBytes * 100 / m.MemoryLimit
	usage := fmt.Sprintf("labeled sessions take %d%% of %s (%s), and values and locks that cannot be evicted %d%%",
		labeledPercent, setting, display.FormatSize(m.MemoryLimit), unevictablePercent)
	raise := fmt.Sprintf("Raise %s to %dMiB %s.", setting, max(1, 2*m.MemoryLimit>>20), where)
	switch {
	case m.EvictedLabeled > 0:
		c.fail(raise+" Or shorten session.gc_maxlifetime.",
			"sessions of logged-in users were evicted (%d since startup); %s", m.EvictedLabeled, usage)
	case m.IsEvictingProtected():
		c.warn(status.ProtectedEvictionAdvice+" If users are logged out, or labeled sessions are evicted: "+raise,
			"sessions of returning visitors are being evicted; %s", usage)
	case m.IsNearUnevictableLimit():
		c.warn(raise+" "+status.UnevictableValuesAdvice,
			"%s; their writes are rejected at about half of the limit", usage)
	case labeledPercent >= labeledSharePercent(unevictablePercent):
		c.warn(raise+" Or shorten session.gc_maxlifetime.", "%s; a full store would evict labeled sessions", usage)
	default:
		c.pass("%s", usage)
	}
}

// An fsync is slow if it adds noticeably to every write, or exceeds the interval of everysec. The
// alerts have the same thresholds.
const (
	slowFsyncMS           = 20
	slowBackgroundFsyncMS = 1000
)

const fixSlowDisk = "Check the disk, and what else writes to it. Move the data directory to an SSD of its own."

func (d *daemon) checkDisk(c check) {
	disk := d.detailed.Details.Disk
	switch {
	case d.role() == config.RoleAgent:
		c.pass("an agent stores no data")
		return
	case disk == nil:
		c.warn("Set data = \"/var/lib/coatcheck\" in coatcheck.toml, and "+reloadDaemon+".",
			"there is no data directory, so every restart loses all sessions")
		return
	case disk.Error != "":
		c.fail("Check that the directory exists and that its file system is mounted.", "%s: %s", disk.Directory, disk.Error)
		return
	}
	needed := disk.SnapshotBytes + disk.JournalBytes
	free := fmt.Sprintf("%s has %s available", disk.Directory, display.FormatSize(disk.FreeBytes))
	if disk.FreeBytes >= platform.UnlimitedSpace {
		free = disk.Directory + " is on a file system that reports no size"
	}
	fix := fmt.Sprintf("Free at least %s on that file system or enlarge it, or lower journal.snapshot_after.", display.FormatSize(needed-disk.FreeBytes))
	switch {
	case disk.FreeBytes <= disk.SnapshotBytes:
		c.fail(fix, "%s, but the next snapshot needs up to %s", free, display.FormatSize(disk.SnapshotBytes))
	case disk.FreeBytes < needed:
		c.warn(fix, "%s, but the journal and the next snapshot need up to %s", free, display.FormatSize(needed))
	case disk.SkipsSyncs:
		c.warn(fixSlowDisk, "the disk of %s was slow within the last minute, so responses have stopped waiting for it, "+
			"and a power failure could undo them; fsync takes %d ms", disk.Directory, disk.FsyncMS)
	case disk.SyncsWrites && disk.FsyncMS >= slowFsyncMS:
		c.warn(fixSlowDisk, "fsync takes %d ms in %s, and every write waits for it", disk.FsyncMS, disk.Directory)
	case disk.FsyncMS >= slowBackgroundFsyncMS:
		c.warn(fixSlowDisk, "fsync takes %d ms in %s, so a power failure could lose that much more", disk.FsyncMS, disk.Directory)
	default:
		c.pass("%s; the journal and the next snapshot need up to %s", free, display.FormatSize(needed))
	}
}

func (d *daemon) checkTraffic(c check) {
	switch {
	case d.detailed.Details.SessionOpens > 0:
		c.pass("sessions were opened %d times in %s", d.detailed.Details.SessionOpens, d.uptime())
	case d.role() == config.RoleServer:
		c.skip("Run coatcheck doctor on the web hosts. If this is one, load a page that starts a session first.",
			"no session was opened on this server in %s, and traffic through other nodes is not counted", d.uptime())
	default:
		c.warn("Load a page that starts a session, and run coatcheck doctor again. If nothing changes, the application "+
			"overrides the handler: check its session driver, .user.ini and the web server's PHP_VALUE.",
			"no session was opened since the daemon started %s ago", d.uptime())
	}
}

// checkRedis reports only problems, because most daemons have no Redis endpoint.
func (d *daemon) checkRedis(c check) {
	unsupported := d.detailed.Details.UnsupportedRedis
	if len(unsupported) == 0 {
		return
	}
	fix := "Keep Redis for the features that need them, such as queues and tags, or use coatcheck's framework drivers. " +
		"The daemon's log names the tenant and the client."
	isCrossGroup := func(r status.UnsupportedRequest) bool { return r.Kind == status.UnsupportedCrossGroup }
	if slices.ContainsFunc(unsupported, isCrossGroup) {
		fix = "Set redis.split_transactions = true if no transaction must be atomic across keys, as in a cache. " +
			"Keep Redis for any other unsupported commands."
	}
	c.warn(fix, "clients have sent unsupported commands in %s: %v", d.uptime(), unsupported)
}

// checkSiteUser reports only problems, because most hosts have one site.
func (d *daemon) checkSiteUser(c check) {
	const fix = "Set site_user in coatcheck.toml to the site's user, add its workers to session.user_aliases, and give each " +
		"other site a tenant. An alias or a tenant abandons that user's sessions. Then " + reloadDaemon + "."
	switch details := d.detailed.Details; {
	case len(details.RefusedUsers) > 0:
		c.warn(fix, "values and named locks were refused to %s", strings.Join(details.RefusedUsers, ", "))
	case len(details.ValueUsers) > 1:
		c.warn(fix, "the users %s can read and replace each other's values, and take each other's locks", strings.Join(details.ValueUsers, ", "))
	}
}

// checkClients reports what PHP has told the daemon in its handshakes.
func (d *daemon) checkClients(r *Report, options Options) {
	var clients []status.Client
	if d.detailed.Details != nil {
		clients = d.detailed.Details.Clients
	}
	if len(clients) == 0 && len(options.Pools) == 0 {
		r.begin("pools", "php-fpm").skip("Run coatcheck doctor as root with --pool ADDRESS=USER, such as --pool unix:/run/php/php-fpm.sock=www-data. "+
			"In the daemon's container, run it as the default user and pass a UID, such as --pool 127.0.0.1:9000=33.",
			"no PHP client is known to have connected, and no pool was named")
	}
	slices.SortFunc(clients, func(a, b status.Client) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.UID, b.UID), cmp.Compare(a.Product, b.Product), cmp.Compare(a.SAPI, b.SAPI))
	})
	for _, php := range clients {
		name := strconv.Itoa(php.UID)
		if found, err := user.LookupId(name); err == nil {
			name = found.Username
		}
		c := r.begin("client", fmt.Sprintf("clients of user %s in tenant %s", name, php.Tenant))
		if php.Product == status.ProductExtension && php.Version != d.status.Version {
			c.warn(fixVersions, "SAPI %q last connected with extension %q, but the daemon is version %s", php.SAPI, php.Version, d.status.Version)
		} else {
			c.pass("SAPI %q last connected with %s %q", php.SAPI, php.Product, php.Version)
		}
	}
}

// sockets returns the sockets that the operator or the daemon has named.
func (d *daemon) sockets(options Options) []string {
	if d.detailed.Details == nil {
		return []string{options.Socket}
	}
	return append([]string{options.Socket}, d.detailed.Details.Sockets...)
}
