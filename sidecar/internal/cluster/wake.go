package cluster

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// name identifies a lock or key that a client waits for.
type name struct {
	space   command.Keyspace
	session bool
	key     string
}

func nameOf(c command.Command) name {
	return name{space: c.Head().Keyspace, session: c.Op().Properties().Target == command.Sessions, key: string(c.Head().Key)}
}

// waking remembers which hosts wait for locks and keys that this host leads. Waiting clients also
// look for themselves from time to time. So it may forget a host: a lost wake-up delays a client by
// one back-off.
type waking struct {
	under atomic.Int32 // number of notices that are being sent
	any   atomic.Bool  // waits may have names

	mu sync.Mutex
	// waits has the hosts that wait for each name. The first map is of the current period, the
	// other one of the period before. Guarded by mu.
	waits [2]map[name][]uint64
	since int64 // start of the current period, ms; guarded by mu
}

const (
	// period is how long a host is told, at least, after it asked. A client that still waits asks
	// again long before that.
	period = 3 * time.Second
	// mostNames limits the names of a period.
	mostNames = 16 << 10
	// mostNotices limits the notices that are being sent.
	mostNotices = 256
)

// noteDecided handles a command that was decided here for a host. If the command found a lock busy
// or asked for a version, the host may wait for it from now on. If the command released or changed
// something, waiting clients are woken.
func (a *Executor) noteDecided(asker uint64, c command.Command, r command.Result, err error) {
	w, remote := &a.waking, asker != a.self
	switch {
	case err != nil:
		return
	case remote && (r.Status == command.Busy || c.Op() == command.OpGetVersion):
		w.remember(nameOf(c), asker, a.engine.cfg.Clock())
		return
	case !remote && !w.any.Load():
		return
	}
	names := changed(nil, c, r)
	if remote {
		a.wakeHere(names)
	}
	if len(names) > 0 && w.any.Load() {
		a.notify(w.take(names), asker)
	}
}

// changed appends the names that a command released or changed.
func changed(names []name, c command.Command, r command.Result) []name {
	if command.Unblocks(c, r) || c.Op().Properties().ChangesVersion {
		names = append(names, nameOf(c))
	}
	switch c := c.(type) {
	case *command.Flush:
		names = append(names, name{space: c.Keyspace})
	case *command.Rename:
		names = append(names, name{space: c.Keyspace, key: string(c.NewKey)})
	case *command.Batch:
		for i, result := range c.Response.Results {
			names = changed(names, c.Commands[i], result)
		}
	}
	return names
}

// wakeHere wakes the waiting clients of this host.
func (a *Executor) wakeHere(names []name) {
	for _, n := range names {
		a.Wake(n.space, n.session, n.key)
	}
}

// remember records that a host waits for a name.
func (w *waking) remember(n name, host uint64, now int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now-w.since > period.Milliseconds() {
		w.waits, w.since = [2]map[name][]uint64{make(map[name][]uint64), w.waits[0]}, now
	}
	if hosts := w.waits[0][n]; !slices.Contains(hosts, host) && len(w.waits[0]) < mostNames {
		w.waits[0][n] = append(hosts, host)
		w.any.Store(true)
	}
}

// take removes the hosts that wait for names. It returns the names to tell to each host.
func (w *waking) take(names []name) map[uint64][]name {
	told := make(map[uint64][]name)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, waits := range w.waits {
		tell := func(n name) {
			for _, host := range waits[n] {
				told[host] = append(told[host], n)
			}
			delete(waits, n)
		}
		for _, n := range names {
			if n.key != "" {
				tell(n)
				continue
			}
			for waited := range waits {
				if waited.space == n.space && !waited.session {
					tell(waited)
				}
			}
		}
	}
	w.any.Store(len(w.waits[0])+len(w.waits[1]) > 0)
	return told
}

// notify tells the hosts, except the one that asked for the change. It does not wait, and ignores
// the answers.
func (a *Executor) notify(told map[uint64][]name, asker uint64) {
	for host, names := range told {
		if host == asker {
			continue
		}
		if a.waking.under.Add(1) > mostNotices {
			a.waking.under.Add(-1)
			a.m.wakesDropped.Inc()
			continue
		}
		a.m.wakesSent.Inc()
		go func() {
			defer a.waking.under.Add(-1)
			_, _ = a.Call(context.Background(), host, appendNames([]byte{questionWake}, names))
		}()
	}
}

func appendNames(b []byte, names []name) []byte {
	keys := make([]wakeKey, len(names))
	for i, n := range names {
		keys[i] = wakeKey{Tenant: n.space.Tenant, Bucket: n.space.Bucket, Key: n.key, Session: n.session}
	}
	return appendMessage(b, &wakeRequest{Keys: keys})
}

// serveWake wakes the clients that wait here for names that another host has released or changed.
func (a *Executor) serveWake(body []byte) error {
	var req wakeRequest
	if _, err := decodeMessage(body, &req); err != nil {
		return err
	}
	for _, k := range req.Keys {
		a.Wake(command.Keyspace{Tenant: k.Tenant, Bucket: k.Bucket}, k.Session, k.Key)
	}
	return nil
}
