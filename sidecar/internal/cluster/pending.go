package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// The limits of the commits that a node has acknowledged, and is still repeating. The number suffices for
// 2,000 requests a second during an election. Each commit also has a goroutine.
const (
	maxBackgroundCommits = 4096
	maxBackgroundBytes   = 16 << 20
)

// backgroundCommits tracks the commits that a node is repeating. It is safe for concurrent use.
type backgroundCommits struct {
	ctx    context.Context // of the repetitions
	cancel context.CancelFunc
	gauge  prometheus.Gauge

	mu           sync.Mutex // guards the fields below
	sessions     map[waitKey]*pendingSession
	count, bytes int
	isClosed     bool
}

// pendingSession has several commits if unlocked requests overlap.
type pendingSession struct {
	shard   int
	commits int           // at least 1; guarded by backgroundCommits.mu
	done    chan struct{} // closed when the last of them has finished
}

func newBackgroundCommits(gauge prometheus.Gauge) *backgroundCommits {
	ctx, cancel := context.WithCancel(context.Background())
	return &backgroundCommits{ctx: ctx, cancel: cancel, gauge: gauge, sessions: make(map[waitKey]*pendingSession)}
}

// add registers c if it is within the limits. The caller must then call finish.
func (b *backgroundCommits) add(c *command.SessionCommit) (finish func(), isAdmitted bool) {
	key := waitKeyOf(c)
	size := len(c.Keyspace.Bucket) + len(c.Key) + len(c.Token) + len(c.Label) + len(c.Value)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isClosed || b.count == maxBackgroundCommits || b.bytes+size > maxBackgroundBytes {
		return nil, false
	}
	session := b.sessions[key]
	if session == nil {
		session = &pendingSession{shard: command.ShardOfKey(c.Key), done: make(chan struct{})}
		b.sessions[key] = session
	}
	session.commits++
	b.count++
	b.bytes += size
	b.gauge.Inc()
	return func() { b.remove(key, size) }, true
}

func (b *backgroundCommits) remove(key waitKey, size int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.count--
	b.bytes -= size
	b.gauge.Dec()
	session := b.sessions[key]
	session.commits--
	if session.commits == 0 {
		delete(b.sessions, key)
		close(session.done)
	}
}

// find returns the pending sessions that c could observe or change.
func (b *backgroundCommits) find(c command.Command) (found []*pendingSession) {
	h, p := c.Head(), c.Op().Properties()
	isOnOneSession := p.Target == command.Sessions && p.Routing == command.ByKey
	isOnAllSessions := p.Routing == command.Broadcast && (p.Target != command.Values || c.Op() == command.OpGetStats)
	if !isOnOneSession && !isOnAllSessions {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if isOnOneSession {
		// Unlike waitKeyOf, this literal does not allocate.
		if session := b.sessions[waitKey{keyspace: h.Keyspace, session: true, key: string(h.Key)}]; session != nil {
			found = append(found, session)
		}
		return found
	}
	for key, session := range b.sessions {
		if tenant := h.Keyspace.Tenant; (tenant == "" || tenant == key.keyspace.Tenant) && h.Covers(session.shard) {
			found = append(found, session)
		}
	}
	return found
}

// close makes add fail, and returns all pending sessions.
func (b *backgroundCommits) close() []*pendingSession {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isClosed = true
	return slices.Collect(maps.Values(b.sessions))
}
