package store

import (
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// handlers holds the implementation of every operation, by code.
var handlers [math.MaxUint8 + 1]handler

func init() {
	onSession((*shard).openSession, callAlways)
	onSession((*shard).commitSession, callAlways)
	onSession((*shard).releaseSession, callIfFound)
	onSession((*shard).revokeSession, callIfFound)
	onSession((*shard).renewSession, callAlways)
	onSession((*shard).destroySession, callAlways)
	onSession((*shard).importSession, callAlways)
	onSession((*shard).sessionExists, callIfFound)
	onSession((*shard).forceReleaseSession, callIfFound)

	onLock((*shard).acquireLock, callAlways)
	onLock((*shard).renewLock, callAlways)
	onLock((*shard).releaseLock, callIfFound)
	onLock((*shard).inspectLock, callIfFound)
	onLock((*shard).forceReleaseLock, callIfFound)

	onValue((*shard).get, stringValue, callIfFound)
	onValue((*shard).fill, stringValue, callAlways)
	onValue((*shard).strlen, stringValue, callIfFound)
	onValue((*shard).getDel, stringValue, callAlways)
	onValue((*shard).incr, stringValue, callAlways)
	onValue((*shard).incrFloat, stringValue, callAlways)
	onValue((*shard).append, stringValue, callAlways)
	onValue((*shard).version, stringValue, callAlways)
	onValue((*shard).set, anyValue, callAlways)
	onValue((*shard).del, anyValue, callAlways)
	onValue((*shard).expire, anyValue, callIfFound)
	onValue((*shard).ttl, anyValue, callIfFound)
	onValue((*shard).watchValue, anyValue, callAlways)
	onValue((*shard).checkWatch, anyValue, callAlways)
	onValue((*shard).hashSet, hashValue, callAlways)
	onValue((*shard).hashGet, hashValue, callAlways)
	onValue((*shard).hashDel, hashValue, callIfFound)
	onValue((*shard).hashGetAll, hashValue, callIfFound)
	onValue((*shard).hashLen, hashValue, callIfFound)
	onValue((*shard).hashIncr, hashValue, callAlways)
	onValue((*shard).hashSetIfAbsent, hashValue, callAlways)
	onValue((*shard).hashIncrFloat, hashValue, callAlways)

	onStore(execution.batch)
	onStore(execution.rename)
	onStore(execution.flushKeyspace)
	onStore(execution.flushTenant)
	onStore(execution.sweep)
	onStore(execution.dropCache)
	onStore(execution.scan)
	onStore(execution.randomKey)
	onStore(execution.listLocks)
	onStore(execution.listHeldLocks)
	onStore(execution.listOldestLocks)
	onStore(execution.listSessions)
	onStore(execution.readSessions)
	onStore(execution.endSessions)
	onStore(execution.labelImports)
	onStore(execution.unlockSession)
	onStore(execution.countKeys)
	onStore(execution.listKeyspaces)
	onStore(execution.listLargest)
	onStore(execution.stats)
	onStore(execution.dump)
}

// handler implements one operation. Exactly one of its fields is set.
type handler struct {
	singleKey func(*shard, command.Command) command.Result    // called with the shard locked
	multiKey  func(execution, command.Command) command.Result // locks the shards that it needs
}

// missingPolicy determines whether a handler runs if its key has no entry.
type missingPolicy uint8

const (
	callIfFound missingPolicy = iota // a missing entry yields an empty result
	callAlways                       // the handler receives nil
)

// valueType is the type of value that a handler accepts. Others are rejected with WrongType.
type valueType uint8

const (
	anyValue valueType = iota
	stringValue
	hashValue
)

func handlerOf[C command.Command]() *handler {
	var request C
	return &handlers[request.Op()]
}

func onSession[C command.Command](handle func(*shard, *session, C) command.Result, policy missingPolicy) {
	handlerOf[C]().singleKey = func(sh *shard, c command.Command) command.Result {
		sess := sh.lookupSession(c.Head())
		if sess == nil && policy == callIfFound {
			return command.Result{}
		}
		if sess.excludes(c.Head()) {
			return command.Refuse(command.NotOwner)
		}
		return handle(sh, sess, c.(C))
	}
}

func onLock[C command.Command](handle func(*shard, *lock, C) command.Result, policy missingPolicy) {
	handlerOf[C]().singleKey = func(sh *shard, c command.Command) command.Result {
		l := sh.lookupLock(c.Head())
		if l == nil && policy == callIfFound {
			return command.Result{}
		}
		return handle(sh, l, c.(C))
	}
}

func onValue[C command.Command](
	handle func(*shard, value, C) command.Result, accepts valueType, policy missingPolicy,
) {
	handlerOf[C]().singleKey = func(sh *shard, c command.Command) command.Result {
		v := sh.lookupValue(c.Head())
		if v.IsNil() && policy == callIfFound {
			return command.Result{}
		}
		if !v.IsNil() && accepts != anyValue && (v.hash() != nil) != (accepts == hashValue) {
			return command.Refuse(command.WrongType)
		}
		return handle(sh, v, c.(C))
	}
}

func onStore[C command.Command](handle func(execution, C) command.Result) {
	handlerOf[C]().multiKey = func(s execution, c command.Command) command.Result { return handle(s, c.(C)) }
}

// maxEvictionRetries bounds the retries when concurrent commands consume the memory just freed.
const maxEvictionRetries = 64

// Apply executes a command and fills in its response. Values are compressed and decompressed
// outside the shard's mutex, except where a comparison or an increment needs them.
func (s *Store) Apply(c command.Command) command.Result { return execution{Store: s}.apply(c) }

// ApplyWith is like Apply for a command of an executor.
func (s *Store) ApplyWith(c command.Command, call Call) command.Result {
	return execution{s, call}.apply(c)
}

func (s execution) apply(c command.Command) (r command.Result) {
	h := c.Head()
	if s.exceedsWriteLimit(c) {
		command.ResetResponse(c)
		return command.Refuse(command.WriteTooLarge)
	}
	s.prepare(c)
	commit, isCommit := c.(*command.SessionCommit)
	// A command that is rejected with Full has changed nothing, so it can run again after eviction.
	r = s.runAndMerge(c)
	for retries := 0; r.Reason == command.Full && retries < maxEvictionRetries; retries++ {
		d := demandOf(c, &r)
		if !s.evictBeforeRetry(h, d) {
			r = s.runOnCredit(c, d, r)
			break
		}
		r = s.runAndMerge(c)
	}
	if isCommit && commit.Release && r.Status == command.Refused {
		released := s.run(&command.SessionRelease{Header: commit.Header, Token: commit.Token})
		commit.Response.Released = released.Applied
		r.Changed = released.Changed
	}
	r.Now = h.Now
	s.finishResponse(c, h)
	return r
}

// evictBeforeRetry makes room for a rejected command, and reports whether it has succeeded. That can
// take a second for a large write, so it must not block the command's replication group.
func (s execution) evictBeforeRetry(h *command.Header, d demand) bool {
	if s.Section != nil {
		s.Section.Unlock()
		defer s.Section.Lock()
	}
	return s.newEvictor(h).makeRoom(d)
}

func (s execution) runAndMerge(c command.Command) command.Result {
	r := s.run(c)
	if commit, isCommit := c.(*command.SessionCommit); isCommit && commit.Response.Concurrent != nil {
		return s.mergeAndCommit(commit)
	}
	return r
}

// prepare compresses a command's values.
func (s *Store) prepare(c command.Command) {
	switch c := c.(type) {
	case *command.Set:
		c.Compressed = s.limits.Compression.Compress(c.Value)
		c.Cloned = nil
	case *command.Batch:
		s.prepareBatch(c)
	}
}

// finishResponse post-processes a response outside the shard mutex. outer is the header of c, or of
// the batch that contains it.
func (s execution) finishResponse(c command.Command, outer *command.Header) {
	switch c := c.(type) {
	case *command.Batch:
		for i := range c.Response.Results {
			s.finishResponse(c.Commands[i], outer)
		}
	case *command.HashGetAll:
		s.listFields(c)
	}
	if outer.MaxResponseBytes != 0 {
		return
	}
	if value := command.ValueOf(c); value != nil {
		value.Flatten()
	}
}

func (s execution) run(c command.Command) command.Result {
	command.ResetResponse(c)
	handler := &handlers[c.Op()]
	if handler.multiKey != nil {
		return handler.multiKey(s, c)
	}
	h := c.Head()
	sh := s.shard(h)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.refreshTime(h, sh.number)
	sh.changed = false
	r := handler.singleKey(sh, c)
	r.Changed = sh.changed
	return r
}
