package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const (
	fixRunAsRoot   = "Run coatcheck doctor as root."
	fixStartDaemon = "Run `systemctl start coatcheck`, and look for errors in `journalctl -u coatcheck`."
	fixDaemonFirst = "Fix the daemon first, then run coatcheck doctor again."
)

// daemonStatus is the part of server.status that the checks use.
type daemonStatus struct {
	Version      string `json:"version"`
	UptimeMillis int64  `json:"uptime_ms"`
	SessionUser  string `json:"session_user"`
	Cluster      struct {
		Role string `json:"role"` // empty if standalone
	} `json:"cluster"`
}

// daemon holds the daemon's responses. Each is valid if its error is nil.
type daemon struct {
	status         daemonStatus
	statusErr      error
	diagnostics    wire.DiagnosticsResponse
	diagnosticsErr error
	members        members // only in a cluster
	membersErr     error
}

func queryDaemon(ctx context.Context, options Options) *daemon {
	call := func(method wire.Method, result any) error {
		ctx, cancel := context.WithTimeout(ctx, options.Timeout)
		defer cancel()
		c, err := client.Dial(ctx, options.Socket, "coatcheck/"+options.Version)
		if err != nil {
			return err
		}
		defer c.Close()
		return c.CallInto(ctx, method.String(), nil, result)
	}
	d := new(daemon)
	if d.statusErr = call(wire.ServerStatus, &d.status); d.statusErr != nil {
		return d
	}
	d.diagnosticsErr = call(wire.ServerDiagnostics, &d.diagnostics)
	if d.status.Cluster.Role != "" {
		d.membersErr = call(wire.ClusterMembers, &d.members)
	}
	return d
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
	if d.diagnosticsErr != nil {
		fix := "Check that the daemon has the version of this command, and read its log."
		if isRefusal(d.diagnosticsErr) {
			fix = fixRunAsRoot
		}
		r.begin("daemon", subject).skip(fix, "running, but its readiness is unknown: %v", d.diagnosticsErr)
		skipAll(fix, "the daemon did not report its diagnostics", "memory", "disk", "traffic")
	} else {
		d.checkReadiness(r.begin("daemon", subject))
		d.checkMemory(r.begin("memory", subject))
		d.checkDisk(r.begin("disk", subject))
		d.checkTraffic(r.begin("traffic", subject))
	}
	d.checkVersion(r.begin("version", subject), options.Version)
	d.checkCluster(r.begin("cluster", subject))
}

func isRefusal(err error) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Code == wire.Refused
}

// explainUnreachable records why the daemon did not respond, and returns the fix for the checks that
// depend on it. That this user may not connect says nothing about the daemon's health.
func (d *daemon) explainUnreachable(c check, socket string) (fix string) {
	if errors.Is(syscall.Access(socket, uint32(writePermission)), os.ErrPermission) || isRefusal(d.statusErr) {
		fix = "Run coatcheck doctor as root, and include root in allowed_uids if the socket has that setting."
		c.skip(fix, "%v", d.statusErr)
		return fix
	}
	c.fail(fixStartDaemon+" If it uses another socket, pass --socket.", "%v", d.statusErr)
	return fixDaemonFirst
}

func (d *daemon) uptime() time.Duration {
	return (time.Duration(d.status.UptimeMillis) * time.Millisecond).Round(time.Second)
}

func (d *daemon) checkReadiness(c check) {
	if reason := d.diagnostics.NotReadyReason; reason != "" {
		c.fail("Apply the fixes for disk and cluster. If there are none, read `journalctl -u coatcheck`.", "not ready: %s", reason)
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

// memoryWarningPercent is the share of a memory limit at which data that is never evicted is a
// concern. It leaves time to react before it reaches command.AdmissionLimit.
const memoryWarningPercent = 70

// checkMemory ignores data that can be evicted, because a cache is expected to fill its limit.
func (d *daemon) checkMemory(c check) {
	if d.diagnostics.MemoryError != "" {
		c.skip(fixDaemonFirst, "the usage is unknown: %s", d.diagnostics.MemoryError)
	}
	for _, m := range d.diagnostics.Memory {
		setting := "memory.limit"
		if m.Tenant != "" {
			setting = "tenants." + m.Tenant + ".memory_limit"
		}
		where := "in coatcheck.toml, and run `systemctl reload coatcheck`"
		if d.status.Cluster.Role != "" {
			where += " on one server at a time"
		}
		if m.LimitBytes == 0 {
			c.warn(fmt.Sprintf("Set %s %s.", setting, where), "there is no memory limit, so a flood of sessions can kill the daemon")
			continue
		}
		percent := (m.SessionBytes + m.NearCacheBytes) * 100 / m.LimitBytes
		share := fmt.Sprintf("%d%% of %s (%s)", percent, setting, formatBytes(m.LimitBytes))
		alternative := "shorten session.gc_maxlifetime"
		if m.NearCacheBytes > 0 {
			share = fmt.Sprintf("and the near cache %s, together %s", formatBytes(m.NearCacheBytes), share)
		}
		if m.NearCacheBytes > m.SessionBytes {
			alternative = "lower memory.near_cache"
		}
		usage := fmt.Sprintf("established sessions and locks take %s, %s", formatBytes(m.SessionBytes), share)
		fix := fmt.Sprintf("Raise %s to %dMiB %s. Or %s.", setting, max(1, 2*m.LimitBytes>>20), where, alternative)
		switch {
		case m.RejectsSessions:
			c.fail(fix, "new sessions are rejected; %s", usage)
		case percent >= memoryWarningPercent:
			c.warn(fix, "%s", usage)
		default:
			c.pass("%s", usage)
		}
	}
}

func (d *daemon) checkDisk(c check) {
	disk := d.diagnostics.Disk
	switch {
	case d.status.Cluster.Role == config.RoleAgent:
		c.pass("an agent stores no data")
		return
	case disk == nil:
		c.warn("Set data = \"/var/lib/coatcheck\" in coatcheck.toml, and run `systemctl reload coatcheck`.",
			"there is no data directory, so every restart loses all sessions")
		return
	case disk.Error != "":
		c.fail("Check that the directory exists and that its file system is mounted.", "%s: %s", disk.Directory, disk.Error)
		return
	}
	needed := disk.SnapshotBytes + disk.JournalBytes
	free := fmt.Sprintf("%s has %s available", disk.Directory, formatBytes(disk.FreeBytes))
	fix := fmt.Sprintf("Free at least %s on that file system or enlarge it, or lower journal.snapshot_after.", formatBytes(needed-disk.FreeBytes))
	switch {
	case disk.FreeBytes <= disk.SnapshotBytes:
		c.fail(fix, "%s, but the next snapshot needs up to %s", free, formatBytes(disk.SnapshotBytes))
	case disk.FreeBytes < needed:
		c.warn(fix, "%s, but the journal and the next snapshot need up to %s", free, formatBytes(needed))
	default:
		c.pass("%s; the journal and the next snapshot need up to %s", free, formatBytes(needed))
	}
}

func (d *daemon) checkTraffic(c check) {
	switch {
	case d.diagnostics.SessionOpens > 0:
		c.pass("sessions were opened %d times in %s", d.diagnostics.SessionOpens, d.uptime())
	case d.status.Cluster.Role == config.RoleServer:
		c.skip("Run coatcheck doctor on the web hosts. If this is one, load a page that starts a session first.",
			"no session was opened on this server in %s, and traffic through other nodes is not counted", d.uptime())
	default:
		c.warn("Load a page that starts a session, and run coatcheck doctor again. If nothing changes, the application "+
			"overrides the handler: check its session driver, .user.ini and the web server's PHP_VALUE.",
			"no session was opened since the daemon started %s ago", d.uptime())
	}
}

func formatBytes(n int64) string {
	if n >= 1<<30 {
		return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
	}
	return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
}
