package wire

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
)

// Params has the parameters of a request. A parameter that was not sent is nil or zero, if its
// comment does not say otherwise. Byte slices point into the frame.
type Params struct {
	given set

	Key        []byte   // id, name, key or address
	Keys       [][]byte // at most MaxKeys
	Bucket     []byte
	Prefix     []byte // separates the sessions of applications
	StartsWith []byte // what listed keys or names begin with
	Token      []byte
	Value      []byte // value or data
	IfEq       []byte
	Policy     []byte
	Script     []byte
	Client     []byte
	SAPI       []byte
	User       []byte // whose sessions an operator accesses

	Missing []byte // create or fail
	Label   []byte // of sessions
	Except  []byte // the id of a session
	Handle  []byte // of a session

	OwnUser bool // excludes the sessions of other Unix users, even for an operator

	Lease, Wait, TTL, Timeout int64 // in milliseconds

	RequestID int64 // the first request that server.cancel applies to
	Worker    bool  // the lock, or the end of a request, is that of a long-running worker

	Delta    int64 // 1 if it was not sent
	Floor    int64 // the smallest number if it was not sent
	Presence int64 // -1 if it was not sent

	Fence, Version, Cursor, Count, Limit, Slots, PID                int64
	NX, XX, KeepTTL, Get, Bound, Shared, Touch, Release, Force, All bool

	// Parameters of session.commit and session.regenerate.
	OnConflict, Base, Format, MergeKeys, NewID []byte
	Revision                                   int64
	KeepOld, Empty                             bool
}

const (
	// MaxKeys is the maximum number of keys in a request.
	MaxKeys = 16_384
	// MaxKey is the maximum length of a key or lock name, in bytes.
	MaxKey = 65_535
	// maxWord is the maximum length of a token, a bucket or a client name, in bytes.
	maxWord = 255
	// maxMergeKeys is the maximum length of a list of key paths, in bytes.
	maxMergeKeys = 2048
)

// set is a set of parameters, by their indices in params.
type set uint64

type param struct {
	name string
	in   func(*Params) any // returns a pointer to a []byte, [][]byte, int64 or bool
	min  int64             // smallest number, or shortest length
	max  int               // longest length; 0: limited only by the frame
}

var params = []param{
	{name: "id", in: func(p *Params) any { return &p.Key }, max: MaxKey},
	{name: "name", in: func(p *Params) any { return &p.Key }, min: 1, max: MaxKey},
	{name: "key", in: func(p *Params) any { return &p.Key }, min: 1, max: MaxKey},
	{name: "keys", in: func(p *Params) any { return &p.Keys }, min: 1, max: MaxKey},
	{name: "bucket", in: func(p *Params) any { return &p.Bucket }, max: maxWord},
	{name: "prefix", in: func(p *Params) any { return &p.Prefix }, max: MaxKey},
	{name: "starts_with", in: func(p *Params) any { return &p.StartsWith }, max: MaxKey},
	{name: "token", in: func(p *Params) any { return &p.Token }, min: 1, max: maxWord},
	{name: "data", in: func(p *Params) any { return &p.Value }},
	{name: "value", in: func(p *Params) any { return &p.Value }},
	{name: "ifeq", in: func(p *Params) any { return &p.IfEq }},
	{name: "policy", in: func(p *Params) any { return &p.Policy }, max: maxWord},
	{name: "script", in: func(p *Params) any { return &p.Script }},
	{name: "client", in: func(p *Params) any { return &p.Client }, max: maxWord},
	{name: "sapi", in: func(p *Params) any { return &p.SAPI }, max: maxWord},
	{name: "user", in: func(p *Params) any { return &p.User }, max: maxWord},
	{name: "missing", in: func(p *Params) any { return &p.Missing }, max: maxWord},
	{name: "lease_ms", in: func(p *Params) any { return &p.Lease }},
	{name: "wait_ms", in: func(p *Params) any { return &p.Wait }},
	{name: "ttl_ms", in: func(p *Params) any { return &p.TTL }, min: math.MinInt64},
	{name: "timeout_ms", in: func(p *Params) any { return &p.Timeout }},
	{name: "fence", in: func(p *Params) any { return &p.Fence }},
	{name: "version", in: func(p *Params) any { return &p.Version }},
	{name: "cursor", in: func(p *Params) any { return &p.Cursor }},
	{name: "delta", in: func(p *Params) any { return &p.Delta }, min: math.MinInt64},
	{name: "floor", in: func(p *Params) any { return &p.Floor }, min: math.MinInt64},
	{name: "count", in: func(p *Params) any { return &p.Count }, min: 1},
	{name: "limit", in: func(p *Params) any { return &p.Limit }, min: 1},
	{name: "pid", in: func(p *Params) any { return &p.PID }},
	{name: "presence", in: func(p *Params) any { return &p.Presence }},
	{name: "request_id", in: func(p *Params) any { return &p.RequestID }, min: 1},
	{name: "worker", in: func(p *Params) any { return &p.Worker }},
	{name: "nx", in: func(p *Params) any { return &p.NX }},
	{name: "xx", in: func(p *Params) any { return &p.XX }},
	{name: "keepttl", in: func(p *Params) any { return &p.KeepTTL }},
	{name: "get", in: func(p *Params) any { return &p.Get }},
	{name: "bound", in: func(p *Params) any { return &p.Bound }},
	{name: "shared", in: func(p *Params) any { return &p.Shared }},
	{name: "touch", in: func(p *Params) any { return &p.Touch }},
	{name: "release", in: func(p *Params) any { return &p.Release }},
	{name: "revision", in: func(p *Params) any { return &p.Revision }},
	{name: "on_conflict", in: func(p *Params) any { return &p.OnConflict }, max: maxWord},
	{name: "format", in: func(p *Params) any { return &p.Format }, max: maxWord},
	{name: "merge_keys", in: func(p *Params) any { return &p.MergeKeys }, max: maxMergeKeys},
	{name: "new_id", in: func(p *Params) any { return &p.NewID }, max: MaxKey},
	{name: "keep_old", in: func(p *Params) any { return &p.KeepOld }},
	{name: "empty", in: func(p *Params) any { return &p.Empty }},
	{name: "base", in: func(p *Params) any { return &p.Base }},
	{name: "address", in: func(p *Params) any { return &p.Key }, min: 1, max: maxWord},
	{name: "force", in: func(p *Params) any { return &p.Force }},
	{name: "label", in: func(p *Params) any { return &p.Label }, max: maxWord},
	{name: "handle", in: func(p *Params) any { return &p.Handle }, min: 1, max: maxWord},
	{name: "own_user", in: func(p *Params) any { return &p.OwnUser }},
	{name: "all", in: func(p *Params) any { return &p.All }},
	{name: "slots", in: func(p *Params) any { return &p.Slots }, min: 1},
	{name: "except", in: func(p *Params) any { return &p.Except }, max: MaxKey},
}

var paramByName = func() map[string]int {
	m := make(map[string]int, len(params))
	for i := range params {
		m[params[i].name] = i
	}
	return m
}()

// keptKeys is the longest list of keys whose memory is reused.
const keptKeys = 256

// Forget drops the references to the frame, so that its memory can be freed. It keeps the memory of
// a short list of keys.
func (p *Params) Forget() {
	keys := p.Keys[:cap(p.Keys)] // includes the keys of earlier frames
	if len(keys) > keptKeys {
		keys = nil
	}
	clear(keys)
	*p = Params{Keys: keys[:0]}
}

func (p *Params) decode(m Method, d *decoder) error {
	*p = Params{Keys: p.Keys[:0], Delta: 1, Floor: math.MinInt64, Presence: -1}
	n, err := d.mapLen() // -1 for nil
	if err != nil {
		return protocolError("%s: params must be a map", m)
	}
	for ; n > 0; n-- {
		name, err := d.bytes()
		if err != nil {
			return protocolError("%s: the name of a parameter must be a string", m)
		}
		i, known := paramByName[string(name)]
		if !known || methods[m].may>>i&1 == 0 {
			return protocolError("%s has no parameter %q", m, cut(name, maxWord))
		}
		if d.skipNil() {
			continue
		}
		if err := params[i].decode(p, d); err != nil {
			return protocolError("%s: %s %w", m, name, err)
		}
		p.given |= 1 << i
	}
	if missing := methods[m].must &^ p.given; missing != 0 {
		return protocolError("%s: %s is needed", m, params[bits.TrailingZeros64(uint64(missing))].name)
	}
	return nil
}

func (f *param) decode(p *Params, d *decoder) (err error) {
	switch at := f.in(p).(type) {
	case *[]byte:
		*at, err = f.readBytes(d)
	case *[][]byte:
		*at, err = f.readList((*at)[:0], d)
	case *int64:
		if *at, err = d.integer(); err != nil {
			return errors.New("must be an integer that fits in 63 bits")
		}
		if *at < f.min {
			return fmt.Errorf("is %d; it must be at least %d", *at, f.min)
		}
	case *bool:
		if *at, err = d.DecodeBool(); err != nil {
			return errors.New("must be true or false")
		}
	}
	return err
}

func (f *param) readBytes(d *decoder) ([]byte, error) {
	v, err := d.bytes()
	switch {
	case err != nil:
		return nil, errors.New("must be a string")
	case int64(len(v)) < f.min:
		return nil, errors.New("must not be empty")
	case f.max > 0 && len(v) > f.max:
		return nil, fmt.Errorf("is %d bytes long; the limit is %d", len(v), f.max)
	}
	return v, nil
}

func (f *param) readList(list [][]byte, d *decoder) ([][]byte, error) {
	n, err := d.DecodeArrayLen()
	if err != nil {
		return nil, errors.New("must be a list of strings")
	}
	if n > MaxKeys {
		return nil, fmt.Errorf("has %d entries; the limit is %d", n, MaxKeys)
	}
	list = slices.Grow(list, min(n, d.left()))
	for range n {
		v, err := f.readBytes(d)
		if err != nil {
			return nil, fmt.Errorf("has an entry that %w", err)
		}
		list = append(list, v)
	}
	return list, nil
}

// cut shortens b for an error message.
func cut(b []byte, n int) []byte { return b[:min(len(b), n)] }

// maxSessionID is the longest session id, in bytes. PHP's own handler has the same limit.
const maxSessionID = 256

// IsSessionID reports whether id can be a session id: 1 to 256 of the characters A-Z a-z 0-9 , -
func IsSessionID(id []byte) bool {
	if len(id) == 0 || len(id) > maxSessionID {
		return false
	}
	for _, b := range id {
		switch {
		case b >= 'a' && b <= 'z', b >= 'A' && b <= 'Z', b >= '0' && b <= '9', b == ',', b == '-':
		default:
			return false
		}
	}
	return true
}
