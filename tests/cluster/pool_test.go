package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// startPool starts a php-fpm pool that uses the node's daemon.
func (n *node) startPool() {
	n.cluster.t.Helper()
	n.pool = harness.StartPool(n.cluster.t, n.Dir, harness.PoolConfig{Workers: 3, Ini: append(n.SessionIni(),
		"coatcheck.lock_failure=fail", fmt.Sprint("coatcheck.lock_lease=", lease.Seconds()),
		"coatcheck.lock_wait=5")})
}

// incrementViaPHP runs one cycle through php-fpm and records it in op, with times relative to base.
// PHP does not expose the fencing token, but grant times provide the same ordering.
func (n *node) incrementViaPHP(session string, base time.Duration, op *operation) {
	p := n.pool.Get(session, "cluster_count.php")
	if p.Fields["started"] == true {
		op.granted = time.Duration(p.Number("granted_ns")) - base
		op.releasing = time.Duration(p.Number("releasing_ns")) - base
		op.fencingToken = int64(op.granted)
		op.wrote = p.Number("n")
		op.read = op.wrote - 1
	}
	if !p.Completed() || p.Warning() != "" || p.Fields["started"] != true || p.Fields["closed"] != true {
		op.outcome = classifyWarning(p)
		op.detail = p.String()
	}
}

// classifyWarning maps a PHP warning to an outcome. A write is indeterminate only if the warning
// says so, which lets the checker catch writes that were reported as failed but applied.
func classifyWarning(p *harness.Response) outcome {
	w := p.Warning()
	has := func(text string) bool { return strings.Contains(w, text) }
	switch {
	case !p.Completed() || w == "" || len(p.Fields) == 0:
		return unexpected
	case has("outcome unknown after attempting to write"):
		return unknownCommit
	case has("rejected (superseded)"):
		return superseded
	case has("waiting for session"):
		return busy
	case has("not executed"), has("nothing was sent"),
		has("is shutting down"), has("is starting"):
		return unavailable
	case has("no such socket"), has("no daemon listens"), has("did not accept the connection"),
		has("cannot connect"):
		return daemonDown
	case has("failed to read") &&
		(has("outcome is unknown") || has("no response within") || has("closed the connection")):
		return unknownOpen
	}
	return unexpected
}
