package cluster

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// team is the hosts of one cluster.
type team struct {
	t      testing.TB
	plan   plan
	hosts  []*host
	secret string // the file
	bridge *host  // connects hosts that are apart; it has no daemon
}

// plan says how a team differs from the default, which is three hosts on loopback with data
// directories.
type plan struct {
	size    int    // 0: 3
	apart   bool   // each host has its own network namespace
	php     bool   // each host has a php-fpm pool
	alone   bool   // the hosts form no cluster: each decides locally
	absent  int    // number of hosts at the end of the list that are not started
	program string // another build of the daemon; "": the current one
	fsync   string // journal.fsync; "": the default

	// before prepares a host and its data directory, which exists already; nil: nothing to do
	before func(h *host)

	// peerAdvertise returns the address for peers that a host advertises; nil: the real one
	peerAdvertise func(h *host) string
}

var teams atomic.Int64

// form starts a team and waits until it serves. The team stops when the test ends.
func form(t testing.TB, p plan) *team {
	t.Helper()
	p.size = cmp.Or(p.size, 3)
	g := &team{t: t, plan: p, secret: filepath.Join(harness.NewDir(t), "secret")}
	harness.Must(t, os.WriteFile(g.secret, []byte("a secret of a test, which is long enough\n"),
		0o600))
	n := teams.Add(1)
	for i := range p.size {
		g.hosts = append(g.hosts, &host{
			Daemon: harness.NewDaemon(t, ""), team: g, index: i, secret: g.secret,
			address: fmt.Sprintf("127.%d.%d.%d", 64+os.Getpid()%128, n, i+1),
		})
	}
	t.Cleanup(func() { // all are killed at once, because no host needs to take over
		for _, h := range g.hosts {
			if h.Running() {
				h.Kill()
			}
		}
	})
	if p.apart {
		g.separate()
	}
	started := g.hosts[:p.size-p.absent]
	for _, h := range started {
		if p.before != nil {
			harness.Must(t, os.Mkdir(h.data(), 0o700))
			p.before(h)
		}
		h.start()
	}
	if p.alone {
		return g
	}
	g.awaitPlaces(patience, started...)
	if p.php {
		for _, h := range g.hosts {
			h.startPool()
		}
	}
	return g
}

// host is a daemon and its environment.
type host struct {
	*harness.Daemon
	team    *team
	index   int
	address string
	secret  string           // the file
	apart   *harness.Process // keeps its network namespace alive; nil: none
	pool    *harness.Pool
}

func (h *host) String() string  { return fmt.Sprintf("host %d", h.index) }
func (h *host) data() string    { return h.Path("data") }
func (h *host) peering() string { return h.address + ":7947" }

// start starts the daemon. It waits for the daemon only if there is no cluster.
func (h *host) start() {
	g := h.team
	g.t.Helper()
	h.Within, h.Program = h.inside(), cmp.Or(h.Program, g.plan.program)
	h.Settings = "socket_mode = '0666'\ndata = 'DIR/data'\nresp = 'unix:DIR/resp'\n"
	if g.plan.php { // the tests inspect the sessions of the pools
		h.Settings += "[session]\nuser_aliases = ['*=test']\n"
	}
	if g.plan.fsync != "" {
		h.Settings += fmt.Sprintf("[journal]\nfsync = '%s'\n", g.plan.fsync)
	}
	if g.plan.alone {
		h.Start()
		return
	}
	advertised := h.peering()
	if g.plan.peerAdvertise != nil {
		advertised = g.plan.peerAdvertise(h)
	}
	var join []string
	for _, other := range g.hosts {
		join = append(join, fmt.Sprintf("'%s:7946'", other.address))
	}
	h.Settings += fmt.Sprintf(`[cluster]
name = 'host%d'
bootstrap_expect = %d
cluster_id = 'town'
secret_file = '%s'
join = [%s]
bind = '%s:7946'
advertise = '%[5]s:7946'
peer_bind = '%s'
peer_advertise = '%s'
`, h.index, len(g.hosts)-g.plan.absent, h.secret, strings.Join(join, ", "), h.address, h.peering(),
		advertised)
	h.Launch()
}

// leave makes the daemon leave the cluster and end. It fails the test if that fails.
func (h *host) leave() {
	h.team.t.Helper()
	if code, _ := h.Stop(); code != 0 {
		h.team.t.Errorf("%s left with exit code %d", h, code)
	}
}

// insist repeats a request until the host answers it without an error.
func (h *host) insist(method string, params ...any) (answer any) {
	h.team.t.Helper()
	harness.Eventually(h.team.t, patience, method+" is answered", func() (bool, string) {
		var err error
		answer, err = h.Call(method, params...)
		return err == nil, fmt.Sprint(err)
	})
	return answer
}

// awaitAbove waits until a metric is above a value. The daemon may still be starting.
func (h *host) awaitAbove(metric string, value float64) {
	h.team.t.Helper()
	harness.Eventually(h.team.t, patience, fmt.Sprint(metric, " > ", value), func() (bool, string) {
		h.MustRun()
		n := h.TryMetrics()[metric]
		return n > value, fmt.Sprint(n)
	})
}

// groups is how many groups of keys a cluster has.
const groups = 32

const groupsLed = "coatcheck_cluster_groups_led"

// awaitPlaces waits until the given hosts are ready and together lead all groups. Each must lead
// some, except in a cluster of two.
func (g *team) awaitPlaces(limit time.Duration, hosts ...*host) {
	g.t.Helper()
	began := time.Now()
	what := fmt.Sprintf("%d hosts are ready and lead their share", len(hosts))
	harness.Eventually(g.t, limit, what, func() (bool, string) {
		var seen []string
		good, all := true, 0.0
		for _, h := range hosts {
			h.MustRun()
			m := h.TryMetrics()
			if m == nil {
				return false, h.Tail()
			}
			ready, led := m["coatcheck_cluster_ready"], m[groupsLed]
			all += led
			good = good && ready == 1 && (led > 0 || m["coatcheck_cluster_members"] == 2)
			seen = append(seen, fmt.Sprintf("%s: ready %v, leads %v; %v behind, %v leaderless",
				h, ready, led, m["coatcheck_cluster_replicas_lagging"],
				m["coatcheck_cluster_groups_leaderless"]))
		}
		return good && all == groups, strings.Join(seen, "; ")
	})
	g.t.Logf("%d hosts in place after %v", len(hosts), time.Since(began).Round(ms))
}

// ownerOf returns the host that leads a session's group. It is the host that asks no other one. No
// other requests may run during the call, but leaders may move.
func (g *team) ownerOf(id string) (owner *host) {
	g.t.Helper()
	asked := func(h *host) (n float64) {
		for name, value := range h.TryMetrics() {
			if strings.HasPrefix(name, "coatcheck_cluster_forwarded_requests_total") {
				n += value
			}
		}
		return n
	}
	harness.Eventually(g.t, patience, "a host decides "+id, func() (bool, string) {
		for _, owner = range g.hosts {
			if !owner.Running() {
				continue
			}
			before := asked(owner)
			owner.Ask("session.exists", "id", id)
			if asked(owner) == before {
				return true, ""
			}
		}
		return false, "all asked another"
	})
	return owner
}

// but returns all hosts except one.
func (g *team) but(one *host) []*host {
	return slices.DeleteFunc(slices.Clone(g.hosts), func(h *host) bool { return h == one })
}
