package wire

// This file defines the parameters of each method. The wire tag holds the parameter name, followed
// by ",required" if it must be present. An absent parameter has its zero value, so a nil slice
// means absent and an empty slice means the empty string. docs/protocol.md specifies the
// semantics.

// EmptyRequest is the request type of methods without parameters.
type EmptyRequest struct{}

// HelloRequest is the handshake that opens a connection.
type HelloRequest struct {
	Version int64  `wire:"version"`
	Client  []byte `wire:"client"`
	PID     int64  `wire:"pid"`
	SAPI    []byte `wire:"sapi"`
	// LivenessID is the client's offset in the liveness file, or 0 to request a new one.
	LivenessID OptionalInt `wire:"liveness"`
	// LockLiveness makes the daemon lock the byte, for a client that cannot.
	LockLiveness bool `wire:"lock_liveness"`
	// User selects the Unix user whose sessions an operator accesses.
	User []byte `wire:"user"`
}

// LockRunSAPI marks a client whose bound locks last for as long as any process has the lock on its liveness byte.
const LockRunSAPI = "lock-run"

// SetLivenessRequest selects the liveness ID that is recorded with the connection's later locks.
type SetLivenessRequest struct {
	LivenessID int64 `wire:"liveness"`
}

// StatusRequest selects the optional parts of a status report.
type StatusRequest struct {
	Members    bool `wire:"members"`
	Details    bool `wire:"details"`
	Contention bool `wire:"contention"`
	Capacity   bool `wire:"capacity"`
}

// ServerLocksRequest lists the held locks of a tenant, including session locks.
type ServerLocksRequest struct {
	Limit int64 `wire:"limit"`
}

// ServerSessionsRequest lists sessions.
type ServerSessionsRequest struct {
	SessionFilter
	Limit int64 `wire:"limit"`
}

// CancelRequest cancels requests with consecutive IDs.
type CancelRequest struct {
	FirstID int64 `wire:"request_id,required"`
	Count   int64 `wire:"count"`
}

// EndRequest reports the end of a PHP request.
type EndRequest struct {
	// Worker retains the locks that are scoped to a long-running worker.
	Worker bool `wire:"worker"`
}

// ClusterBootstrapRequest founds a cluster of the named servers.
type ClusterBootstrapRequest struct {
	Servers [][]byte `wire:"servers,required"`
}

// ClusterJoinRequest adds a server to the cluster, optionally in place of another.
type ClusterJoinRequest struct {
	Name     []byte `wire:"name,required"`
	Replaces []byte `wire:"replaces"`
}

// ClusterForgetRequest removes a server from the cluster.
type ClusterForgetRequest struct {
	Name []byte `wire:"name,required"`
}

// ClusterSetReplicasRequest changes the number of voters per group.
type ClusterSetReplicasRequest struct {
	Replicas int64 `wire:"replicas,required"`
}

// ClusterVerifyRequest compares the replicas, or only reports the progress of a comparison.
type ClusterVerifyRequest struct {
	Progress bool `wire:"progress"`
}

// SessionRef identifies a session. It is also the request type of session.exists.
type SessionRef struct {
	ID     []byte `wire:"id"`
	Prefix []byte `wire:"prefix"`
}

// OpenSessionRef identifies what a session.open has read: a session, or its temporary copy.
type OpenSessionRef struct {
	SessionRef
	Copy int64 `wire:"copy"`
}

// SessionFilter selects the sessions that match every field that is present.
type SessionFilter struct {
	SessionRef
	Handle []byte `wire:"handle"`
	Label  []byte `wire:"label"`
	// LabelKey and Format say where the data of an imported session has its label.
	LabelKey []byte `wire:"label_key"`
	Format   []byte `wire:"format"`
	// OwnUser excludes the sessions that the client cannot open, even for the daemon's own user.
	OwnUser bool `wire:"own_user"`
}

// SessionOpenRequest reads a session, and locks it if Token is present.
type SessionOpenRequest struct {
	OpenSessionRef
	Token       []byte `wire:"token"`
	LeaseMillis int64  `wire:"lease_ms"`
	WaitMillis  int64  `wire:"wait_ms"`
	Policy      []byte `wire:"policy"`
	Route       []byte `wire:"route"`
	Framework   []byte `wire:"framework"`
	SameRequest bool   `wire:"same_request"`
	ReadOnly    bool   `wire:"read_only"`
}

// SessionCommitRequest writes a session or refreshes its TTL.
type SessionCommitRequest struct {
	OpenSessionRef
	Token        []byte `wire:"token"`
	FencingToken int64  `wire:"fencing_token"`
	Data         []byte `wire:"data"`
	Touch        bool   `wire:"touch"`
	TTLMillis    int64  `wire:"ttl_ms"`
	Release      bool   `wire:"release"`
	Label        []byte `wire:"label"`
	Revision     int64  `wire:"revision"`
	OnConflict   []byte `wire:"on_conflict"`
	MergeBase    []byte `wire:"base"`
	Format       []byte `wire:"format"`
	MergeKeys    []byte `wire:"merge_keys"`
	LabelKey     []byte `wire:"label_key"`
	BaseLabel    []byte `wire:"base_label"`
	Successor    bool   `wire:"successor"`
	Bookkeeping  bool   `wire:"bookkeeping"`
	Recreate     bool   `wire:"recreate"`
	Background   bool   `wire:"background"`
}

// SessionLockRequest releases or checks the session lock that Token holds.
type SessionLockRequest struct {
	OpenSessionRef
	Token []byte `wire:"token,required"`
}

// SessionDestroyRequest destroys a session, and releases its lock if Token holds it.
type SessionDestroyRequest struct {
	OpenSessionRef
	Token []byte `wire:"token"`
}

// SessionHoldRequest blocks other clients from a namespace during an import.
type SessionHoldRequest struct {
	Prefix []byte `wire:"prefix"`
}

// SessionImportRequest stores a session from another handler, or removes it if Data is absent.
type SessionImportRequest struct {
	SessionRef
	Data      []byte `wire:"data"`
	TTLMillis int64  `wire:"ttl_ms"`
	IsLatest  bool   `wire:"latest"`
	DeferSync bool   `wire:"defer_sync"`
}

// SessionForceReleaseRequest revokes the lock of the session with the given ID or handle.
type SessionForceReleaseRequest struct {
	SessionRef
	Handle []byte `wire:"handle"`
}

// SessionEndRequest destroys the sessions that match a filter, or all sessions.
type SessionEndRequest struct {
	SessionFilter
	All      bool   `wire:"all"`
	ExceptID []byte `wire:"except"`
}

// LockRef identifies a named lock.
type LockRef struct {
	Name   []byte `wire:"name,required"`
	Bucket []byte `wire:"bucket"`
}

// LockForceReleaseRequest releases a named lock without its token.
type LockForceReleaseRequest struct {
	LockRef
	FencingToken int64 `wire:"fencing_token"` // the holder to release; 0 for all
}

// LockAcquireRequest acquires a named lock, or slots of a semaphore.
type LockAcquireRequest struct {
	LockRef
	Token       []byte `wire:"token,required"`
	LeaseMillis int64  `wire:"lease_ms"`
	WaitMillis  int64  `wire:"wait_ms"`
	Bound       bool   `wire:"bound"`
	Shared      bool   `wire:"shared"`
	Slots       int64  `wire:"slots"`
	Weight      int64  `wire:"weight"`
	Owner       []byte `wire:"owner"`
	Route       []byte `wire:"route"`
	Framework   []byte `wire:"framework"`
	Worker      bool   `wire:"worker"`
}

// LockRenewRequest extends the lease of a named lock.
type LockRenewRequest struct {
	LockRef
	Token       []byte `wire:"token,required"`
	LeaseMillis int64  `wire:"lease_ms"`
	Bound       bool   `wire:"bound"`
	Worker      bool   `wire:"worker"`
}

// LockReleaseRequest releases a named lock.
type LockReleaseRequest struct {
	LockRef
	Token []byte `wire:"token,required"`
}

// LockInfoRequest reads the holders of a named lock, and whether Token is among them.
type LockInfoRequest struct {
	LockRef
	Token []byte `wire:"token"`
}

// LockListRequest lists the named locks in a bucket.
type LockListRequest struct {
	StartsWith []byte `wire:"starts_with"`
	Bucket     []byte `wire:"bucket"`
	Limit      int64  `wire:"limit"`
}

// KeyRef identifies a key. It is also the request type of methods that take only a key.
type KeyRef struct {
	Key    []byte `wire:"key,required"`
	Bucket []byte `wire:"bucket"`
}

// MGetRequest reads multiple keys.
type MGetRequest struct {
	Keys   [][]byte `wire:"keys"`
	Bucket []byte   `wire:"bucket"`
}

// KeysRequest deletes or counts one or more keys.
type KeysRequest struct {
	Key    []byte   `wire:"key"`
	Keys   [][]byte `wire:"keys"`
	Bucket []byte   `wire:"bucket"`
}

// SetRequest writes a value. Its options match those of the Redis SET command.
type SetRequest struct {
	KeyRef
	Value           []byte `wire:"value,required"`
	TTLMillis       int64  `wire:"ttl_ms"`
	NX              bool   `wire:"nx"`
	XX              bool   `wire:"xx"`
	IfEq            []byte `wire:"ifeq"`
	KeepTTL         bool   `wire:"keepttl"`
	Get             bool   `wire:"get"`
	ReadAfterMicros int64  `wire:"read_after_us"`
	Evictable       bool   `wire:"evictable"`
	EvictLast       bool   `wire:"evict_last"`
	Bookkeeping     bool   `wire:"bookkeeping"`
}

// MSetRequest writes multiple values. Keys and Values have the same length.
type MSetRequest struct {
	Keys            [][]byte  `wire:"keys,required"`
	Values          ValueList `wire:"values,required"`
	Bucket          []byte    `wire:"bucket"`
	TTLMillis       int64     `wire:"ttl_ms"`
	Evictable       bool      `wire:"evictable"`
	EvictLast       bool      `wire:"evict_last"`
	ReadAfterMicros int64     `wire:"read_after_us"`
}

// SetNXRequest writes a value if the key does not exist.
type SetNXRequest struct {
	KeyRef
	Value     []byte `wire:"value,required"`
	TTLMillis int64  `wire:"ttl_ms"`
	Evictable bool   `wire:"evictable"`
}

// DelIfEqRequest deletes a key if it has the expected value.
type DelIfEqRequest struct {
	KeyRef
	Expected []byte `wire:"value,required"`
}

// ExpireRequest sets the TTL of a key.
type ExpireRequest struct {
	KeyRef
	TTLMillis int64 `wire:"ttl_ms" signed:"true"`
}

// ExpireIfEqRequest sets the TTL of a key if it has the expected value.
type ExpireIfEqRequest struct {
	ExpireRequest
	Expected []byte `wire:"value,required"`
}

// IncrByRequest atomically adds Delta (1 if absent) to a counter.
type IncrByRequest struct {
	KeyRef
	Delta       OptionalInt `wire:"delta"`
	TTLMillis   int64       `wire:"ttl_ms"`
	IfMissing   []byte      `wire:"missing"`
	Floor       OptionalInt `wire:"floor"`
	Evictable   bool        `wire:"evictable"`
	Bookkeeping bool        `wire:"bookkeeping"`
}

// AppendValueRequest appends to a value.
type AppendValueRequest struct {
	KeyRef
	Value []byte `wire:"value"`
}

// ScanRequest reads one page of the keys in a bucket.
type ScanRequest struct {
	StartsWith []byte `wire:"starts_with"`
	Bucket     []byte `wire:"bucket"`
	Match      []byte `wire:"match"`
	Cursor     int64  `wire:"cursor"`
	Count      int64  `wire:"count"`
}

// DumpRequest reads the next part of the store's records.
type DumpRequest struct {
	Offset       int64 `wire:"offset"`
	SessionsOnly bool  `wire:"sessions_only"`
}

// FlushRequest deletes every key in a bucket or, with ByPrefix, in all buckets that start with it.
type FlushRequest struct {
	Bucket   []byte `wire:"bucket"`
	ByPrefix bool   `wire:"by_prefix"`
}

// WaitRequest blocks until the version of a key differs from Version.
type WaitRequest struct {
	KeyRef
	Version       int64 `wire:"version"`
	TimeoutMillis int64 `wire:"timeout_ms"`
}

// CacheReportRequest reports the reads that a client has served from the near cache since its
// previous report.
type CacheReportRequest struct {
	Hits int64 `wire:"hits,required"`
}
