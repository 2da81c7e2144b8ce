package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// ListProblems returns what needs an operator's attention, failures first. It feeds the status page
// and top, with the checks of Run that need nothing but a report with details and members.
func ListProblems(report status.Report) []Finding {
	d := &daemon{status: report, detailed: report, members: report}
	if cluster := report.Cluster; cluster != nil && cluster.Membership == nil {
		d.membersErr = errors.New(cluster.MembersError)
	}
	var r Report
	d.checkDetails(&r, "")
	d.checkCluster(r.begin("cluster", ""))
	problems := slices.DeleteFunc(r.Findings, func(f Finding) bool { return f.Status == OK })
	slices.SortStableFunc(problems, func(a, b Finding) int {
		return slices.Index(bySeverity, b.Status) - slices.Index(bySeverity, a.Status)
	})
	return problems
}

const (
	fixSlowRoutes      = "`coatcheck contention` names the routes that should close their session earlier."
	fixBlockedRequests = "Find the holder with `coatcheck locks`, and release its lock with `coatcheck sessions release HANDLE --force`. " + fixSlowRoutes
)

// longSessionWaitMS is the wait for a session lock at which a visitor takes the site for broken.
const longSessionWaitMS = 5000

// checkWorkers reports only problems, because the daemon need not know a pool.
func (d *daemon) checkWorkers(c check) {
	const fixSlowRequests = "Find the slow requests in php-fpm's slowlog, or raise pm.max_children."
	pool, waiters := d.detailed.Pool, d.detailed.Waiters
	switch {
	case pool == nil:
	case pool.Workers == nil:
		c.warn("Check that php-fpm is running and has pm.status_path = /status. Set pm.status_listen and fpm_status, "+
			"so that it responds while all workers are busy.", "php-fpm is down or has no free worker: %s", pool.Error)
	case !pool.IsExhausted && pool.Queue == 0:
	case waiters > 0:
		c.fail(fixBlockedRequests, "%s, and %d requests are waiting for a lock", describeLoad(pool.Workers), waiters)
		return
	default:
		c.warn(fixSlowRequests, "%s", describeLoad(pool.Workers))
	}
	for _, lock := range d.detailed.Details.Locks {
		if lock.Kind == "session" && len(lock.Waiters) > 0 && lock.Waiters[0].ElapsedMS >= longSessionWaitMS {
			reportLongWait(c, lock)
			return
		}
	}
}

// reportLongWait blames the holder only if it has caused most of the wait.
func reportLongWait(c check, lock status.Lock) {
	waited := lock.Waiters[0].ElapsedMS
	message := fmt.Sprintf("a request has been waiting for session %s for %s", lock.Name, display.FormatMillis(waited))
	if 2*lock.Holder.ElapsedMS < waited {
		c.warn(fixSlowRoutes, "%s, mostly behind requests that have ended", message)
		return
	}
	fix := fixSlowRoutes
	if lock.ReleaseCommand != "" {
		fix = "To release the lock, run `" + lock.ReleaseCommand + "`. " + fix
	}
	c.warn(fix, "%s, which %s holds", message, cmp.Or(lock.Holder.Route, "another request"))
}

func describeLoad(w *status.Workers) string {
	if w.Queue > 0 {
		return fmt.Sprintf("%d requests are queued for a php-fpm worker", w.Queue)
	}
	return fmt.Sprintf("all %d php-fpm workers are busy, so new requests hang", w.Total())
}

// checkBackup warns only about a schedule that has stopped, because many sites can do without backups.
func (d *daemon) checkBackup(c check) {
	backup := d.detailed.Details.LastBackup
	if backup == nil {
		c.pass("no backup is known; `systemctl enable --now coatcheck-backup.timer` takes one every day")
		return
	}
	finished := time.UnixMilli(backup.FinishedAt)
	ageMS := max(0, time.Since(finished).Milliseconds())
	message := fmt.Sprintf("the last backup succeeded %s ago, at %s", display.FormatMillis(ageMS), finished.Format(time.RFC3339))
	if backup.MaxAgeMS != nil && *backup.MaxAgeMS > 0 && ageMS > *backup.MaxAgeMS {
		c.warn("Read `journalctl -u coatcheck-backup`, or the log of your own job. If you have ended the schedule, "+
			"take a last backup with `--max-age 0`.", "%s, and the next one is overdue", message)
		return
	}
	c.pass("%s", message)
}

// checkVersions reports a mixture of releases in a cluster.
func checkVersions(c check, m *status.Membership) {
	nodes := make(map[string][]string) // by version
	for _, s := range m.Servers {
		if s.Version != "" {
			nodes[s.Version] = append(nodes[s.Version], s.Name)
		}
	}
	for _, version := range m.AgentVersions {
		nodes[version] = append(nodes[version], "agents")
	}
	if len(nodes) < 2 {
		return
	}
	var parts []string
	for _, version := range slices.Sorted(maps.Keys(nodes)) {
		parts = append(parts, version+" on "+strings.Join(nodes[version], ", "))
	}
	c.warn("Finish the upgrade or the rollback, one node at a time. Until then, new operations can fail.",
		"the nodes run different versions: %s", strings.Join(parts, "; "))
}
