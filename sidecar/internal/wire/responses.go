package wire

import (
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// This file defines the result of each method. The json tag holds the field name in both
// MessagePack and the admin API. docs/protocol.md specifies the semantics.
//
// The responses that PHP requests wait for are encoded by hand, without reflection or allocation.

// Response is the result of a successful request.
type Response interface {
	// Encode appends the result to w as one value.
	Encode(w *Writer)
}

// NilResponse is the response type of methods without a result.
type NilResponse struct{}

// Encode implements Response.
func (NilResponse) Encode(w *Writer) { w.Nil() }

// BoolResponse is a boolean result.
type BoolResponse bool

// Encode implements Response.
func (r BoolResponse) Encode(w *Writer) { w.Bool(bool(r)) }

// IntResponse is an integer result.
type IntResponse int64

// Encode implements Response.
func (r IntResponse) Encode(w *Writer) { w.Int(int64(r)) }

// TextResponse is a string result.
type TextResponse string

// Encode implements Response.
func (r TextResponse) Encode(w *Writer) { w.Text(string(r)) }

// BinaryResponse is a stored string. It is decompressed directly into the output buffer.
type BinaryResponse command.ValueResponse

// Encode implements Response.
func (r BinaryResponse) Encode(w *Writer) {
	const spare = 16 // for the header and a short trailer, so that a large buffer grows only once
	value := command.ValueResponse(r)
	*w.Out = slices.Grow(*w.Out, value.Len()+spare)
	w.BinaryHeader(value.Len())
	*w.Out = value.Append(*w.Out)
}

// Nullable is a result that is nil unless Present is set.
type Nullable[R Response] struct {
	Value   R
	Present bool
}

// Encode implements Response.
func (r Nullable[R]) Encode(w *Writer) {
	if !r.Present {
		w.Nil()
		return
	}
	r.Value.Encode(w)
}

// List is a list of results.
type List[R Response] []R

// Encode implements Response.
func (r List[R]) Encode(w *Writer) {
	w.List(len(r))
	for _, element := range r {
		element.Encode(w)
	}
}

// Encode implements Response, for the reports whose fields the application supplies.
func (p Pairs) Encode(w *Writer) { w.Pairs(p) }

// HelloResponse completes the handshake.
type HelloResponse struct {
	Version       int    `json:"version"`
	MinorVersion  int    `json:"minor_version,omitempty"`
	ServerVersion string `json:"server"`
	MaxFrame      int    `json:"max_frame"` // in bytes
	// LivenessID is the client's offset in the liveness file, or 0 if its registration failed. It
	// is nil unless both the client and the daemon use liveness tracking.
	LivenessID *int64 `json:"liveness,omitempty"`
	// NearCache tells the client that cache.attach is worth a round trip.
	NearCache bool `json:"near_cache,omitempty"`
}

// Encode implements Response.
func (r HelloResponse) Encode(w *Writer) { w.writeValue(r) }

// CacheAttachResponse describes the near cache region whose descriptor accompanies it.
type CacheAttachResponse struct {
	Size      int64 `json:"size"`   // in bytes; 0 if there is no region
	NowMillis int64 `json:"now_ms"` // the clock of the region's times
}

// Encode implements Response.
func (r CacheAttachResponse) Encode(w *Writer) { w.writeValue(r) }

// ClusterReloadResponse lists the fingerprints of the secrets in use.
type ClusterReloadResponse struct {
	Fingerprints []string `json:"secrets"`
}

// Encode implements Response.
func (r ClusterReloadResponse) Encode(w *Writer) {
	w.Map(1)
	w.Field("secrets").List(len(r.Fingerprints))
	for _, fingerprint := range r.Fingerprints {
		w.Text(fingerprint)
	}
}

// SessionOpenResponse holds a session's data and the state of its lock.
type SessionOpenResponse struct {
	Data         []byte  `json:"data"`
	Found        bool    `json:"found"`
	FencingToken uint64  `json:"fencing_token"`
	Locked       bool    `json:"locked"`
	WaitedMillis int64   `json:"waited_ms"`
	Revision     uint64  `json:"revision"`
	TimedOut     bool    `json:"timed_out,omitempty"`  // the data was read without awaiting the lock
	Copy         uint64  `json:"copy,omitempty"`       // set if the session was destroyed during the wait
	Holder       *Holder `json:"holder,omitempty"`     // set if another client has the lock
	BlockedBy    string  `json:"blocked_by,omitempty"` // the route that caused most of the wait
	Label        []byte  `json:"label,omitempty"`      // present with the lock, even if it is empty
	Ended        bool    `json:"ended,omitempty"`      // the session is missing because of session.end
}

// Encode implements Response.
func (r SessionOpenResponse) Encode(w *Writer) {
	fields := 6
	for _, present := range [...]bool{r.TimedOut, r.Copy != 0, r.Holder != nil, r.BlockedBy != "", r.Label != nil, r.Ended} {
		if present {
			fields++
		}
	}
	w.Map(fields)
	BinaryResponse{Value: r.Data}.Encode(w.Field("data"))
	w.Field("found").Bool(r.Found)
	w.Field("fencing_token").Uint(r.FencingToken)
	w.Field("locked").Bool(r.Locked)
	w.Field("waited_ms").Int(r.WaitedMillis)
	w.Field("revision").Uint(r.Revision)
	if r.TimedOut {
		w.Field("timed_out").Bool(true)
	}
	if r.Copy != 0 {
		w.Field("copy").Uint(r.Copy)
	}
	if r.Holder != nil {
		w.Field("holder").writeValue(r.Holder)
	}
	if r.BlockedBy != "" {
		w.Field("blocked_by").Text(r.BlockedBy)
	}
	if r.Label != nil {
		BinaryResponse{Value: r.Label}.Encode(w.Field("label"))
	}
	if r.Ended {
		w.Field("ended").Bool(true)
	}
}

// SessionCommitResponse reports the outcome of a commit that was not rejected.
type SessionCommitResponse struct {
	// Stored is false if the client must resend the commit with its data or a merge base.
	Stored   bool   `json:"stored"`
	Released bool   `json:"released"`
	Revision uint64 `json:"revision"`
	// Changed means that a touch has found other data than the client read.
	Changed bool `json:"changed"`
}

// Encode implements Response.
func (r SessionCommitResponse) Encode(w *Writer) {
	w.Map(4)
	w.Field("stored").Bool(r.Stored)
	w.Field("released").Bool(r.Released)
	w.Field("revision").Uint(r.Revision)
	w.Field("changed").Bool(r.Changed)
}

// SessionRow is one row of server.sessions.
type SessionRow struct {
	Handle    string `json:"handle"`
	Tenant    string `json:"tenant"`
	User      string `json:"user"`
	Prefix    string `json:"prefix"`
	Size      int    `json:"size"` // in bytes
	TTLMillis int64  `json:"ttl_ms"`
	Locked    bool   `json:"locked"`
	Label     string `json:"label,omitempty"`
}

// Encode implements Response.
func (r SessionRow) Encode(w *Writer) { w.writeValue(r) }

// Holder describes the holder of a lock. It never includes the secret owner token.
type Holder struct {
	PID          int    `json:"pid"`
	SAPI         string `json:"sapi"`
	Route        string `json:"route"`
	HeldMillis   int64  `json:"held_ms"`
	FencingToken uint64 `json:"fencing_token"`
}

// HolderWithLease extends Holder for operators.
type HolderWithLease struct {
	Holder
	Bound           bool   `json:"bound"`
	LeaseLeftMillis *int64 `json:"lease_left_ms,omitempty"` // nil if the lease never expires
	Node            string `json:"node,omitempty"`          // in a cluster, unless it has not responded
}

// HeldLock describes a named lock or a session lock to operators.
type HeldLock struct {
	Kind    string            `json:"kind"` // lock or session
	Name    string            `json:"name"`
	Tenant  string            `json:"tenant"`
	Bucket  string            `json:"bucket"`
	Shared  bool              `json:"shared"`
	Holders []HolderWithLease `json:"holders"`
	User    string            `json:"user,omitempty"` // the owner of a session
}

// HeldLockRow is one row of server.locks.
type HeldLockRow struct {
	HeldLock
	Waiters int `json:"waiters"`
}

// Encode implements Response.
func (r HeldLockRow) Encode(w *Writer) { w.writeValue(r) }

// LockAcquireResponse reports a grant.
type LockAcquireResponse struct {
	FencingToken uint64 `json:"fencing_token"`
	WaitedMillis int64  `json:"waited_ms"`
	BlockedBy    string `json:"blocked_by,omitempty"` // the route that caused most of the wait
}

// Encode implements Response.
func (r LockAcquireResponse) Encode(w *Writer) {
	fields := 2
	if r.BlockedBy != "" {
		fields++
	}
	w.Map(fields)
	w.Field("fencing_token").Uint(r.FencingToken)
	w.Field("waited_ms").Int(r.WaitedMillis)
	if r.BlockedBy != "" {
		w.Field("blocked_by").Text(r.BlockedBy)
	}
}

// LockRenewResponse identifies the grant that was renewed.
type LockRenewResponse struct {
	FencingToken uint64 `json:"fencing_token"`
}

// Encode implements Response.
func (r LockRenewResponse) Encode(w *Writer) {
	w.Map(1)
	w.Field("fencing_token").Uint(r.FencingToken)
}

// LockInfoResponse describes a held named lock.
type LockInfoResponse struct {
	Shared  bool     `json:"shared"`
	Owned   bool     `json:"owned"` // by the token of the request
	Waiters int      `json:"waiters"`
	Holders []Holder `json:"holders"`
}

// Encode implements Response.
func (r LockInfoResponse) Encode(w *Writer) { w.writeValue(r) }

// LockRow is one row of lock.list.
type LockRow struct {
	Name    string   `json:"name"`
	Shared  bool     `json:"shared"`
	Holders []Holder `json:"holders"`
}

// Encode implements Response.
func (r LockRow) Encode(w *Writer) { w.writeValue(r) }

// ValueResponse is the value of a key, or nil if the key does not exist.
type ValueResponse = Nullable[BinaryResponse]

// SetResponse is encoded as Applied or, with ReturnOld, as the list [Applied, Old].
type SetResponse struct {
	Applied   bool
	Outdated  bool // encoded as the text "outdated" instead
	ReturnOld bool
	Old       ValueResponse
}

// Encode implements Response.
func (r SetResponse) Encode(w *Writer) {
	if r.Outdated {
		w.Text("outdated")
		return
	}
	if !r.ReturnOld {
		w.Bool(r.Applied)
		return
	}
	w.List(2)
	w.Bool(r.Applied)
	r.Old.Encode(w)
}

// ScanResponse is one page of keys, encoded as the list [Cursor, Keys].
type ScanResponse struct {
	Cursor uint64 // 0 on the last page
	Keys   []string
}

// Encode implements Response.
func (r ScanResponse) Encode(w *Writer) {
	w.List(2)
	w.Uint(r.Cursor)
	w.List(len(r.Keys))
	for _, key := range r.Keys {
		w.BinaryHeader(len(key))
		*w.Out = append(*w.Out, key...)
	}
}

// WaitResponse is the state of a key that has changed.
type WaitResponse struct {
	Value   ValueResponse
	Version uint64
}

// Encode implements Response.
func (r WaitResponse) Encode(w *Writer) {
	w.Map(2)
	r.Value.Encode(w.Field("value"))
	w.Field("version").Uint(r.Version)
}

// DumpResponse is a part of the store's records.
type DumpResponse struct {
	Data      []byte `json:"data"`      // empty at the end
	Encrypted bool   `json:"encrypted"` // whether the daemon encrypts these records at rest
}

// Encode implements Response.
func (r DumpResponse) Encode(w *Writer) {
	w.Map(2)
	w.Field("data").BinaryHeader(len(r.Data))
	*w.Out = append(*w.Out, r.Data...)
	w.Field("encrypted").Bool(r.Encrypted)
}
