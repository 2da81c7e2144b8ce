package store

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/coatcheck/coatcheck/sidecar/internal/varint"
)

// coder writes a binary format, or reads it. Each format has one function, which names the fields
// in their order and serves both directions. Numbers are varints. Byte strings have their length
// first. What is read shares the bytes of the input; after an error it is zero.
type coder struct {
	varint.Reader
	out    []byte // what was written
	writes bool
}

func writerTo(b []byte) coder { return coder{out: b, writes: true} }

func readerOf(b []byte, format error) coder {
	return coder{Reader: varint.Reader{B: b, Format: format}}
}

// code codes the fields to which the pointers point.
func (x *coder) code(fields ...any) {
	if !x.writes {
		x.read(fields)
		return
	}
	for _, field := range fields {
		switch v := field.(type) {
		case *uint64:
			x.out = binary.AppendUvarint(x.out, *v)
		case *int64:
			x.out = binary.AppendVarint(x.out, *v)
		case *int:
			x.out = binary.AppendVarint(x.out, int64(*v))
		case *byte:
			x.out = append(x.out, *v)
		case *string:
			x.out = varint.AppendBytes(x.out, *v)
		case *[]byte:
			x.out = varint.AppendBytes(x.out, *v)
		default:
			panic("store: a field has no binary format")
		}
	}
}

func (x *coder) read(fields []any) {
	for _, field := range fields {
		switch v := field.(type) {
		case *uint64:
			*v = x.Uint()
		case *int64:
			*v = x.Int()
		case *int:
			*v = int(x.Int())
		case *byte:
			*v = x.Byte()
		case *string:
			*v = string(x.Bytes())
		case *[]byte:
			*v = x.Bytes()
		}
	}
}

// size codes a number that is not negative.
func (x *coder) size(n *int) {
	u := uint64(max(0, *n))
	if x.code(&u); u > math.MaxInt {
		x.Fail("a number is too large")
	} else if !x.writes {
		*n = int(u)
	}
}

// flags codes up to eight booleans as one byte.
func (x *coder) flags(facts ...*bool) {
	bits := byte(0)
	for i, is := range facts {
		if *is {
			bits |= 1 << i
		}
	}
	if x.writes {
		x.out = append(x.out, bits)
		return
	}
	bits = x.Byte()
	for i, is := range facts {
		*is = bits&(1<<i) != 0
	}
	if bits>>len(facts) != 0 {
		x.Fail("a flag is unknown; a newer version may have written it")
	}
}

// optional codes bytes that may be nil. It keeps nil and empty apart.
func (x *coder) optional(v *[]byte) {
	is := *v != nil
	if x.flags(&is); is {
		x.code(v)
	}
}

// present codes whether a pointer is set. If it is, the caller codes what it points to.
func present[T any](x *coder, v **T) bool {
	is := *v != nil
	if x.flags(&is); is && !x.writes {
		*v = new(T)
	}
	return is
}

// list codes the length of a list. The caller then codes the entries. Each takes at least least
// bytes, so a wrong length can't make a reader allocate much.
func list[T any](x *coder, entries *[]T, least int) []T {
	if x.writes {
		x.out = binary.AppendUvarint(x.out, uint64(len(*entries)))
	} else if n := x.Count(least); n > 0 {
		*entries = make([]T, n)
	}
	return *entries
}

// end returns the error of a reader that must have read everything.
func (x *coder) end() error {
	if len(x.B) > 0 {
		x.Fail("something follows it")
	}
	return x.Err
}

// Commands and results are sent to other hosts. Their formats have no version number, because the
// protocol between hosts has one and both ends speak the same version.

var (
	// ErrCommand is returned when bytes are not a command of this version.
	ErrCommand = errors.New("not a command")
	// ErrResult is returned when bytes are not a result of this version.
	ErrResult = errors.New("not a result")
)

// The smallest encoded sizes.
const (
	leastCommand = 40
	leastResult  = 30
	leastSpace   = 5
	leastLock    = 5
	leastSession = 7
	leastHold    = 9
)

// AppendCommand appends c to b. A batch must not contain a batch.
func AppendCommand(b []byte, c *Command) []byte {
	x := writerTo(b)
	x.command(c, false)
	return x.out
}

// DecodeCommand decodes a command from the whole of b. The command shares b's bytes. It returns an
// error that wraps ErrCommand if b is not a command that a store can run.
func DecodeCommand(b []byte) (*Command, error) {
	x, c := readerOf(b, ErrCommand), new(Command)
	x.command(c, false)
	return c, x.end()
}

func (x *coder) command(c *Command, inBatch bool) {
	x.code((*byte)(&c.Op), &c.Now, &c.Space.Tenant, &c.Space.Bucket, &c.Key, &c.Token, &c.Fence)
	x.code(&c.Lease, &c.TTL, &c.FirstTTL, &c.At)
	if present(x, &c.Who) {
		x.who(c.Who)
	}
	x.code(&c.Value, &c.Match, &c.Delta)
	if present(x, &c.Floor) {
		x.code(c.Floor)
	}
	x.code((*byte)(&c.If), (*byte)(&c.Expiry))
	for i := range list(x, &c.Pairs, 1) {
		x.code(&c.Pairs[i])
	}
	x.code(&c.NewKey, &c.WatchNonce, &c.WatchToken)
	x.flags(&c.Touch, &c.Release, &c.KeepTTL, &c.Shared, &c.Bound, &c.WantOld, &c.Queued, &c.OneStep)
	x.code(&c.Cursor)
	x.size(&c.Limit)
	x.code(&c.MaxResult)
	x.code(&c.SessionUser)
	x.optional(&c.SessionPrefix)
	if present(x, &c.Only) {
		x.shards(c.Only)
	}
	x.code((*string)(&c.Handle), &c.ExceptID)
	x.optional(&c.Label)
	x.sessionWrite(&c.Write)
	x.code(&c.WaitingSince)
	x.flags(&c.IgnoreLimits)
	x.flags(&c.OneBucket)
	for i := range list(x, &c.Batch, leastCommand) {
		if inBatch {
			x.Fail("a batch is within a batch")
			return
		}
		x.command(&c.Batch[i], true)
	}
	if !x.writes && !c.valid(inBatch) {
		x.Fail("no store can run it")
	}
}

// valid reports whether Apply can run the command.
func (c *Command) valid(inBatch bool) bool {
	switch {
	case c.Op > lastOp || c.Op == opSingleKeys || c.If > IfNotEqual || c.Expiry > IfSoonerExpiry:
		return false
	case inBatch && c.Op >= opSingleKeys && !c.Op.Flushes():
		return false
	case c.Op != OpBatch && len(c.Batch) > 0:
		return false
	case c.Op == OpHashSet:
		return len(c.Pairs)%2 == 0
	case c.Op == OpHashIncr:
		return len(c.Pairs) == 1
	}
	return true
}

// AppendResult appends r to b.
func AppendResult(b []byte, r *Result) []byte {
	x := writerTo(b)
	x.result(r, false)
	return x.out
}

// DecodeResult decodes a result from the whole of b. The result shares b's bytes. It returns an
// error that wraps ErrResult if b is not a result.
func DecodeResult(b []byte) (r Result, err error) {
	x := readerOf(b, ErrResult)
	x.result(&r, false)
	return r, x.end()
}

func (x *coder) result(r *Result, inBatch bool) {
	x.code(&r.Now, (*byte)(&r.Status), (*byte)(&r.Reason))
	x.flags(&r.Done, &r.Found, &r.Locked, &r.Released, &r.Changed, &r.Hash, &r.Reacquired)
	if x.writes {
		x.out = r.Append(binary.AppendUvarint(x.out, uint64(r.Len())))
	} else {
		r.Value = x.Bytes()
	}
	x.code(&r.N, &r.Fence, &r.Version, &r.Cursor, &r.Label)
	if present(x, &r.Holder) {
		x.holder(r.Holder)
	}
	for i := range list(x, &r.Keys, 1) {
		x.code(&r.Keys[i])
	}
	for i := range list(x, &r.Values, 1) {
		x.optional(&r.Values[i])
	}
	for i := range list(x, &r.Spaces, leastSpace) {
		s := &r.Spaces[i]
		x.code(&s.Space.Tenant, &s.Space.Bucket, &s.Values, &s.Expiring, &s.Bytes)
	}
	for i := range list(x, &r.Locks, leastLock) {
		l := &r.Locks[i]
		x.code(&l.Space.Tenant, &l.Space.Bucket, &l.Name)
		x.flags(&l.Session, &l.Shared)
		for k := range list(x, &l.Holds, leastHold) {
			x.holder(&l.Holds[k])
		}
	}
	for i := range list(x, &r.Sessions, leastSession) {
		s := &r.Sessions[i]
		x.code(&s.Space.Tenant, &s.Space.Bucket, (*string)(&s.Handle), &s.Size, &s.ExpiresAt)
		x.flags(&s.Locked)
		x.code(&s.Label)
	}
	x.code(&r.WatchToken)
	s := &r.Stats
	x.code(&s.Values, &s.Sessions, &s.Locks, &s.Bytes, &s.ValueBytes, &s.Limit, &s.Evicted)
	x.flags(&s.Own)
	x.sessionResult(&r.Session)
	for i := range list(x, &r.Batch, leastResult) {
		if inBatch {
			x.Fail("a batch is within a batch")
			return
		}
		x.result(&r.Batch[i], true)
	}
	if !x.writes && (r.Status > Refused || r.Reason > lastReason) {
		x.Fail("its status is unknown; a newer version may have written it")
	}
}

func (x *coder) sessionWrite(w *SessionWrite) {
	x.code(&w.Revision, (*byte)(&w.OnConflict))
	x.flags(&w.CreateIfMissing, &w.Mergeable, &w.KeepData)
	if present(x, &w.Merge) {
		x.code(&w.Merge.Base, &w.Merge.Format, &w.Merge.Keys, &w.Merge.MaxBytes)
	}
}

func (x *coder) sessionResult(r *SessionResult) {
	x.code(&r.Revision, (*byte)(&r.Outcome))
	x.flags(&r.Mergeable, &r.Replaced, &r.Ended)
	for i := range list(x, &r.OverwrittenKeys, 1) {
		x.code(&r.OverwrittenKeys[i])
	}
}

func (x *coder) who(w *Who) { x.code(&w.PID, &w.SAPI, &w.Script, &w.Presence) }

func (x *coder) holder(h *Hold) {
	x.code(&h.Token, &h.Fence, &h.Since, &h.Until)
	x.flags(&h.Bound)
	x.who(&h.Who)
}

func (x *coder) shards(s *ShardSet) {
	for i := range s {
		switch {
		case x.writes:
			x.out = binary.LittleEndian.AppendUint64(x.out, s[i])
		case len(x.B) < 8:
			x.Fail("it is incomplete")
		default:
			s[i], x.B = binary.LittleEndian.Uint64(x.B), x.B[8:]
		}
	}
}
