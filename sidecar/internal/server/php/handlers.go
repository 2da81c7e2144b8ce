package php

import (
	"context"
	"errors"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// handler serves one method. It writes the result, or calls answerLater.
type handler struct {
	serve    func(*conn, *wire.Params, *wire.Writer) error
	early    bool // also served while the daemon starts
	opens    bool // begins the use of a session: waits while an import holds sessions
	ends     bool // releases something: counts against the tenant's rate, but is never refused
	endsLock bool // like ends, if the request has a token
}

var handlers = byMethod(map[string]handler{
	"hello":              {serve: greet, early: true, ends: true},
	"server.ping":        {serve: ping, early: true},
	"server.status":      {serve: status, early: true},
	"server.locks":       {serve: serverLocks},
	"server.sessions":    {serve: serverSessions},
	"server.overview":    {serve: overview},
	"server.cancel":      {serve: cancelRequests, early: true, ends: true},
	"server.end_request": {serve: endRequest, early: true, ends: true},

	"cluster.members": {serve: clusterMembers, early: true},
	"cluster.join":    {serve: clusterJoin},
	"cluster.leave":   {serve: clusterLeave},
	"cluster.forget":  {serve: clusterForget},
	"cluster.reload":  {serve: clusterReload, early: true},

	"session.open":          {serve: sessionOpen, opens: true},
	"session.commit":        {serve: sessionCommit, endsLock: true},
	"session.regenerate":    {serve: sessionRegenerate, endsLock: true},
	"session.release":       {serve: onSession(store.OpSessionRelease), ends: true},
	"session.is_locked":     {serve: sessionIsLocked},
	"session.destroy":       {serve: onSession(store.OpSessionDestroy), ends: true},
	"session.exists":        {serve: onSession(store.OpSessionExists), opens: true},
	"session.hold":          {serve: sessionHold},
	"session.force_release": {serve: sessionForceRelease, ends: true},
	"session.end":           {serve: sessionEnd, ends: true},

	"lock.acquire":       {serve: lockAcquire},
	"lock.renew":         {serve: lockRenew, ends: true},
	"lock.release":       {serve: change(store.OpLockRelease), ends: true},
	"lock.info":          {serve: lockInfo},
	"lock.list":          {serve: lockList},
	"lock.force_release": {serve: lockForceRelease, ends: true},

	"kv.get":          {serve: get(store.OpGet)},
	"kv.mget":         {serve: kvMGet},
	"kv.set":          {serve: kvSet},
	"kv.setnx":        {serve: kvSetNX},
	"kv.del":          {serve: count(store.OpDel)},
	"kv.del_if_eq":    {serve: change(store.OpDel), ends: true}, // these release and renew a lock
	"kv.expire_if_eq": {serve: kvExpire, ends: true},            // whose token is stored as a value
	"kv.expire":       {serve: kvExpire},
	"kv.persist":      {serve: expire},
	"kv.ttl":          {serve: kvTTL},
	"kv.incr_by":      {serve: kvIncrBy},
	"kv.append":       {serve: kvAppend},
	"kv.getdel":       {serve: get(store.OpGetDel)},
	"kv.exists":       {serve: count(store.OpTTL)},
	"kv.strlen":       {serve: kvStrlen},
	"kv.scan":         {serve: kvScan},
	"kv.flush":        {serve: change(store.OpFlush)},
	"kv.wait":         {serve: kvWait},
})

func byMethod(all map[string]handler) []handler {
	list := make([]handler, len(all)+1)
	for name, h := range all {
		list[wire.Methods()[name]] = h
	}
	return list
}

func greet(c *conn, p *wire.Params, w *wire.Writer) error {
	if p.Version != wire.Version {
		return c.misused("this daemon speaks version %d of the protocol, not %d; update the older side", wire.Version, p.Version)
	}
	if err := c.authorizeSessions(string(p.User)); err != nil {
		return err
	}
	who := store.Who{PID: c.peer.pid, SAPI: string(p.SAPI)}
	if who.PID == 0 { // the client is in another PID namespace
		who.PID = int(p.PID)
	}
	answer := wire.Fields("version", wire.Version, "server", c.s.cfg.Version, "max_frame", c.s.cfg.MaxFrame)
	if p.Presence >= 0 && c.s.cfg.Presence != nil {
		file, number, err := c.s.cfg.Presence.Give(p.Presence)
		if err == nil {
			c.Attach(file)
		} else { // the client is served without it
			c.Warn("a client's locks would outlast its requests after an outage", "error", err)
		}
		who.Presence = number
		answer = append(answer, wire.Pair{Key: "presence", Value: who.Presence})
	}
	c.who = &who
	c.greeted = true
	w.Pairs(answer)
	return nil
}

func ping(c *conn, _ *wire.Params, w *wire.Writer) error {
	w.Bool(true)
	return nil
}

// cancelRequests abandons requests that have timed out in the client.
func cancelRequests(c *conn, p *wire.Params, w *wire.Writer) error {
	requests := locks.RequestRange{First: p.RequestID, Count: max(1, p.Count)}
	c.waits.cancelRange(requests)
	c.client.Cancel(requests)
	w.Nil()
	return nil
}

func endRequest(c *conn, p *wire.Params, w *wire.Writer) error {
	c.waits.cancel()
	if p.Worker {
		c.client.EndWorkerRequest()
	} else {
		c.client.EndRequest()
	}
	w.Nil()
	return nil
}

// status answers server.status. It waits only when it asks the php-fpm pool.
func status(c *conn, _ *wire.Params, w *wire.Writer) error {
	status, err := c.s.cfg.Status()
	if err != nil || c.s.cfg.Pool == nil {
		w.Pairs(status)
		return err
	}
	return c.answerLater(&wait{run: func(ctx context.Context, w *wire.Writer) error {
		w.Pairs(append(status, c.s.cfg.Pool(ctx)...))
		return nil
	}})
}

type outcome struct {
	store.Result
	waited  time.Duration
	waiters int // number of other waiters, if the lock is Busy
}

// contended tries to take a lock. It answers at once if it gets the lock or if waitMS is 0.
// Otherwise the answer is sent when the wait is over.
func (c *conn) contended(cmd *store.Command, waitMS int64, w *wire.Writer, answer func(outcome, *wire.Writer) error) error {
	var o outcome
	var err error
	o.Result, err = c.do(cmd)
	if cmd.Bound {
		c.watchPeerExit()
	}
	// The lock's owner in the cluster is changing.
	undecided := errors.Is(err, journal.ErrNotDecided) && len(cmd.Token) > 0
	if waitMS > 0 && (undecided || err == nil && o.Status == store.Busy) {
		return c.answerLater(c.wait(own(cmd), locks.Milliseconds(waitMS), answer))
	}
	return c.conclude(cmd, &o, err, w, answer)
}

func (c *conn) conclude(cmd *store.Command, o *outcome, err error, w *wire.Writer, answer func(outcome, *wire.Writer) error) error {
	switch {
	case err != nil:
		return err
	case o.Status == store.Refused:
		return refusal(&o.Result)
	case o.Status == store.Busy:
		o.waiters = c.s.locker.Waiters(cmd)
	}
	return answer(*o, w)
}

// wait returns the wait for a busy lock. It counts against the tenant's waiters, but is never
// refused for their number. A refused client would continue without the lock, and an update would
// be lost.
func (c *conn) wait(cmd *store.Command, patience time.Duration, answer func(outcome, *wire.Writer) error) *wait {
	later := &wait{quota: &c.s.cfg.Tenant.Waiters, kept: keeps(cmd), acquiresLock: true}
	later.quota.Add(1)
	request := c.lockRequest
	later.run = func(ctx context.Context, w *wire.Writer) error {
		began := time.Now()
		r, err := c.client.Wait(locks.WithRequest(ctx, &request), cmd, patience)
		return c.conclude(cmd, &outcome{Result: r, waited: time.Since(began)}, err, w, answer)
	}
	return later
}
