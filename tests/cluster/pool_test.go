package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// startPool starts a php-fpm that uses the host's daemon.
func (h *host) startPool() {
	h.team.t.Helper()
	h.pool = harness.StartPool(h.team.t, h.Dir, harness.PHP{Workers: 3, Ini: append(h.SessionIni(),
		"coatcheck.lock_failure=fail", fmt.Sprint("coatcheck.lock_lease=", lease.Seconds()),
		"coatcheck.lock_wait=5")})
}

// see increments the counter by PHP once. Times are measured from base, on the clock that all
// processes share. PHP does not get the fence, but the times of the grants have the same order.
func (h *host) see(session string, base time.Duration, one *visit) {
	p := h.pool.Get(session, "cluster_count.php")
	if p.Facts["started"] == true {
		one.granted, one.storing = time.Duration(p.Number("granted_ns"))-base,
			time.Duration(p.Number("storing_ns"))-base
		one.fence = int64(one.granted)
		one.wrote = p.Number("n")
		one.read = one.wrote - 1
	}
	if !p.Ended() || p.Warning() != "" || p.Facts["started"] != true || p.Facts["closed"] != true {
		one.what, one.why = trouble(p), p.String()
	}
}

// trouble returns the outcome for PHP's warning. A write counts as unknown only if the warning
// says so. The judge then finds a write that is stored although PHP said that it is not.
func trouble(p *harness.Page) outcome {
	w := p.Warning()
	has := func(words string) bool { return strings.Contains(w, words) }
	switch {
	case !p.Ended() || w == "" || len(p.Facts) == 0:
		return odd
	case has("outcome unknown after attempting to write"):
		return unknownCommit
	case has("rejected (superseded)"):
		return superseded
	case has("waiting for session"):
		return busy
	case has("not executed"), has("nothing was changed"), has("nothing was sent"),
		has("is shutting down"), has("is starting"):
		return notDone
	case has("no such socket"), has("no daemon listens"), has("did not accept the connection"),
		has("cannot connect"):
		return away
	case has("failed to read") &&
		(has("outcome is unknown") || has("no response within") || has("closed the connection")):
		return unknownOpen
	}
	return odd
}
