package wire

import (
	"reflect"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

//go:generate go run ./genmethods ../../..

// Method identifies a protocol method. Only its name is sent on the wire, so the numeric values may
// change between releases.
type Method uint8

// The methods, each with its result, from which make generate updates docs/protocol.md. Unknown
// stands for any unrecognized name.
const (
	Unknown Method = iota

	Hello               // `version`, `minor_version`, `server` (its version), `max_frame`, `liveness`, `near_cache`
	ServerPing          // true
	ServerStatus        // the status report
	ServerLocks         // list of `kind` (`lock`, `session`), `name`, `tenant`, `bucket`, `shared`, `waiters`, `holders`
	ServerSessions      // list of `handle`, `tenant`, `prefix`, `user`, `size`, `ttl_ms`, `locked`, `label`
	ServerEndedSessions // `sessions`, newest first, and `servers`. Since 0.2
	ServerReadSessions  // like `server.sessions` for all tenants, with `data`. For operators. Since 0.2
	ServerDump          // `data`, empty at the end, and `encrypted`. For operators
	ServerRecordBackup  // nil. Tells all nodes that a backup has succeeded. For operators. Since 0.2
	ServerCancel        // nil. Cancels `count` requests with consecutive IDs
	ServerEndRequest    // nil. Cancels blocked requests and releases bound locks; `worker` retains worker-scoped ones
	ServerSetLiveness   // nil. Applies to the connection's later locks

	ClusterJoin           // true. `unavailable` unless the server connects within 4 s
	ClusterForget         // true. Removes a server, which may be down
	ClusterReload         // `secrets`, the fingerprints of those in use
	ClusterBootstrap      // true. `unavailable` while a server is unreachable
	ClusterSetReplicas    // true
	ClusterVerify         // `groups`, each with `group`, `outcome`, `servers`. `progress` only returns the number `finished`
	ClusterAcceptDataLoss // number of groups that resumed

	SessionOpen         // `data`, `found`, `revision`, `locked`, `fencing_token`, `waited_ms`; optionally `label`, `ended`, `blocked_by`, `timed_out`, `holder`, `copy`
	SessionCommit       // `stored`, `released`, `revision`, `changed`
	SessionRelease      // whether the token held the lock
	SessionIsLocked     // whether the token holds the lock
	SessionDestroy      // whether the session existed
	SessionExists       // bool
	SessionHold         // number of requests that the hold has rejected
	SessionImport       // `copied`, `unchanged`, `removed`, `newer` or `ended`
	SessionForceRelease // whether the lock was held
	SessionEnd          // number of sessions ended

	LockAcquire      // `fencing_token`, `waited_ms`, `blocked_by`
	LockRenew        // `fencing_token`
	LockRelease      // bool
	LockInfo         // nil, or `shared`, `owned` (by `token`), `waiters`, `holders`
	LockList         // list of `name`, `shared`, `holders`
	LockForceRelease // whether it was held. `fencing_token` selects one holder

	KVGet        // value or nil
	KVMGet       // list of values and nils
	KVSet        // whether it was set, or `outdated`; with `get`, `[bool, old value or nil]`
	KVMSet       // true
	KVSetNX      // bool
	KVDel        // number of keys deleted
	KVDelIfEq    // bool
	KVExpire     // bool; false if the key is missing or `ttl_ms` is not positive
	KVExpireIfEq // bool
	KVPersist    // whether it had a TTL
	KVTTL        // milliseconds; -1 without a TTL, -2 if the key is missing
	KVIncrBy     // new value; nil for a missing key if `missing` is `fail` rather than `create`
	KVAppend     // new length
	KVGetDel     // value or nil
	KVGetEx      // value or nil. Sets or removes the TTL. Since 0.2
	KVMDel       // list of whether each key was deleted. Since 0.2
	KVExists     // number of keys that exist
	KVStrlen     // length; 0 if the key is missing
	KVType       // `string`, `hash` or `none`. Since 0.2
	KVScan       // `[cursor, keys]`. Cursor 0 begins and ends a scan; `match` is a Redis pattern
	KVBuckets    // the largest buckets: `bucket`, `entries`, `bytes`. Since 0.2
	KVLargest    // the largest values, by default of all buckets: `bucket`, `key`, `type`, `bytes`, `ttl_ms`. Since 0.2
	KVFlush      // true
	KVWait       // `value` and `version`; nil on timeout
	KVHGet       // value or nil
	KVHMGet      // list of values and nils
	KVHExists    // bool
	KVHSet       // number of new fields
	KVHSetNX     // bool
	KVHDel       // number of fields deleted
	KVHIncrBy    // new value
	KVHLen       // number of fields
	KVHGetAll    // map of fields to values
	KVHKeys      // list of fields
	KVHVals      // list of values

	CacheAttach // `size` (0 without a region) and `now_ms`, with a file descriptor
	CacheReport // nil. Adds the client's hits to the metrics
)

// RetryPolicy determines whether a client may retry a request whose outcome is unknown because the
// connection was lost. See "Client failures" in docs/design.md.
type RetryPolicy uint8

const (
	// RetryNever is for requests that are not idempotent.
	RetryNever RetryPolicy = iota
	// RetryAlways is for reads and idempotent writes.
	RetryAlways
	// RetryIfFenced is for session.commit, which is idempotent only if it has a lock token or
	// merely refreshes the TTL, and has no merge base.
	RetryIfFenced
)

// MethodSpec describes a method. The tables of the C and PHP clients are generated from it.
type MethodSpec struct {
	Name  string
	Retry RetryPolicy
	// WaitParam names the parameter that bounds how long the daemon may block the request, in
	// milliseconds. Clients add it to their timeout.
	WaitParam string
	// Releases marks requests that a client must send even to an unresponsive daemon, which would
	// otherwise keep renewing a lock after it recovers.
	Releases bool

	schema schema
}

// retryOf returns the policy of a method that executes op.
func retryOf(op command.Op) RetryPolicy {
	if op.Properties().Idempotent {
		return RetryAlways
	}
	return RetryNever
}

// Methods that execute a store operation inherit its idempotency, except for session.commit,
// session.destroy and lock.release: see docs/design.md.
var methods = [...]MethodSpec{
	Unknown: {Name: "unknown"},

	Hello:               {Name: "hello", schema: schemaOf[HelloRequest, HelloResponse]()},
	ServerPing:          {Name: "server.ping", schema: schemaOf[EmptyRequest, BoolResponse](), Retry: RetryAlways},
	ServerStatus:        {Name: "server.status", schema: schemaOf[StatusRequest, StatusResponse](), Retry: RetryAlways},
	ServerLocks:         {Name: "server.locks", schema: schemaOf[ServerLocksRequest, List[HeldLockRow]](), Retry: retryOf(command.OpListHeldLocks)},
	ServerSessions:      {Name: "server.sessions", schema: schemaOf[ServerSessionsRequest, List[SessionRow]](), Retry: retryOf(command.OpListSessions)},
	ServerEndedSessions: {Name: "server.ended_sessions", schema: schemaOf[EndedSessionsRequest, EndedSessionsResponse](), Retry: RetryAlways},
	ServerReadSessions:  {Name: "server.read_sessions", schema: schemaOf[ReadSessionsRequest, List[SessionDataRow]](), Retry: retryOf(command.OpReadSessions)},
	ServerDump:          {Name: "server.dump", schema: schemaOf[DumpRequest, DumpResponse]()},
	ServerRecordBackup:  {Name: "server.record_backup", schema: schemaOf[RecordBackupRequest, NilResponse](), Retry: RetryAlways},
	ServerCancel:        {Name: "server.cancel", schema: schemaOf[CancelRequest, NilResponse]()},
	ServerEndRequest:    {Name: "server.end_request", schema: schemaOf[EndRequest, NilResponse](), Releases: true},
	ServerSetLiveness:   {Name: "server.set_liveness", schema: schemaOf[SetLivenessRequest, NilResponse]()},

	ClusterJoin:           {Name: "cluster.join", schema: schemaOf[ClusterJoinRequest, BoolResponse]()},
	ClusterForget:         {Name: "cluster.forget", schema: schemaOf[ClusterForgetRequest, BoolResponse]()},
	ClusterReload:         {Name: "cluster.reload", schema: schemaOf[EmptyRequest, ClusterReloadResponse]()},
	ClusterBootstrap:      {Name: "cluster.bootstrap", schema: schemaOf[ClusterBootstrapRequest, BoolResponse]()},
	ClusterSetReplicas:    {Name: "cluster.set_replicas", schema: schemaOf[ClusterSetReplicasRequest, BoolResponse]()},
	ClusterVerify:         {Name: "cluster.verify", schema: schemaOf[ClusterVerifyRequest, Pairs]()},
	ClusterAcceptDataLoss: {Name: "cluster.accept_data_loss", schema: schemaOf[EmptyRequest, IntResponse]()},

	SessionOpen:         {Name: "session.open", schema: schemaOf[SessionOpenRequest, SessionOpenResponse](), Retry: retryOf(command.OpSessionOpen), WaitParam: "wait_ms"},
	SessionCommit:       {Name: "session.commit", schema: schemaOf[SessionCommitRequest, SessionCommitResponse](), Retry: RetryIfFenced, Releases: true},
	SessionRelease:      {Name: "session.release", schema: schemaOf[SessionLockRequest, BoolResponse](), Retry: retryOf(command.OpSessionRelease), Releases: true},
	SessionIsLocked:     {Name: "session.is_locked", schema: schemaOf[SessionLockRequest, BoolResponse](), Retry: retryOf(command.OpSessionExists)},
	SessionDestroy:      {Name: "session.destroy", schema: schemaOf[SessionDestroyRequest, BoolResponse](), Retry: RetryAlways},
	SessionExists:       {Name: "session.exists", schema: schemaOf[SessionRef, BoolResponse](), Retry: retryOf(command.OpSessionExists)},
	SessionHold:         {Name: "session.hold", schema: schemaOf[SessionHoldRequest, IntResponse]()},
	SessionImport:       {Name: "session.import", schema: schemaOf[SessionImportRequest, TextResponse](), Retry: retryOf(command.OpSessionImport)},
	SessionForceRelease: {Name: "session.force_release", schema: schemaOf[SessionForceReleaseRequest, BoolResponse](), Retry: retryOf(command.OpSessionForceRelease)},
	SessionEnd:          {Name: "session.end", schema: schemaOf[SessionEndRequest, IntResponse](), Retry: retryOf(command.OpEndSessions)},

	LockAcquire:      {Name: "lock.acquire", schema: schemaOf[LockAcquireRequest, LockAcquireResponse](), Retry: retryOf(command.OpLockAcquire), WaitParam: "wait_ms"},
	LockRenew:        {Name: "lock.renew", schema: schemaOf[LockRenewRequest, LockRenewResponse](), Retry: retryOf(command.OpLockRenew)},
	LockRelease:      {Name: "lock.release", schema: schemaOf[LockReleaseRequest, BoolResponse](), Retry: RetryNever, Releases: true},
	LockInfo:         {Name: "lock.info", schema: schemaOf[LockInfoRequest, Nullable[LockInfoResponse]](), Retry: retryOf(command.OpLockInspect)},
	LockList:         {Name: "lock.list", schema: schemaOf[LockListRequest, List[LockRow]](), Retry: retryOf(command.OpListLocks)},
	LockForceRelease: {Name: "lock.force_release", schema: schemaOf[LockForceReleaseRequest, BoolResponse](), Retry: retryOf(command.OpLockForceRelease)},

	KVGet:        {Name: "kv.get", schema: schemaOf[KeyRef, ValueResponse](), Retry: retryOf(command.OpGet)},
	KVMGet:       {Name: "kv.mget", schema: schemaOf[MGetRequest, List[ValueResponse]](), Retry: retryOf(command.OpGet)},
	KVSet:        {Name: "kv.set", schema: schemaOf[SetRequest, SetResponse](), Retry: retryOf(command.OpSet)},
	KVMSet:       {Name: "kv.mset", schema: schemaOf[MSetRequest, BoolResponse](), Retry: retryOf(command.OpSet)},
	KVSetNX:      {Name: "kv.setnx", schema: schemaOf[SetNXRequest, SetResponse](), Retry: retryOf(command.OpSet)},
	KVDel:        {Name: "kv.del", schema: schemaOf[KeysRequest, IntResponse](), Retry: retryOf(command.OpDelete)},
	KVDelIfEq:    {Name: "kv.del_if_eq", schema: schemaOf[DelIfEqRequest, BoolResponse](), Retry: retryOf(command.OpDelete)},
	KVExpire:     {Name: "kv.expire", schema: schemaOf[ExpireRequest, BoolResponse](), Retry: retryOf(command.OpExpire)},
	KVExpireIfEq: {Name: "kv.expire_if_eq", schema: schemaOf[ExpireIfEqRequest, BoolResponse](), Retry: retryOf(command.OpExpire)},
	KVPersist:    {Name: "kv.persist", schema: schemaOf[KeyRef, BoolResponse](), Retry: retryOf(command.OpExpire)},
	KVTTL:        {Name: "kv.ttl", schema: schemaOf[KeyRef, IntResponse](), Retry: retryOf(command.OpTTL)},
	KVIncrBy:     {Name: "kv.incr_by", schema: schemaOf[IncrByRequest, Nullable[IntResponse]](), Retry: retryOf(command.OpIncr)},
	KVAppend:     {Name: "kv.append", schema: schemaOf[AppendValueRequest, IntResponse](), Retry: retryOf(command.OpAppend)},
	KVGetDel:     {Name: "kv.getdel", schema: schemaOf[KeyRef, ValueResponse](), Retry: retryOf(command.OpGetDelete)},
	KVMDel:       {Name: "kv.mdel", schema: schemaOf[MGetRequest, List[BoolResponse]](), Retry: retryOf(command.OpDelete)},
	KVGetEx:      {Name: "kv.getex", schema: schemaOf[ExpireRequest, ValueResponse](), Retry: retryOf(command.OpExpire)},
	KVExists:     {Name: "kv.exists", schema: schemaOf[KeysRequest, IntResponse](), Retry: retryOf(command.OpTTL)},
	KVStrlen:     {Name: "kv.strlen", schema: schemaOf[KeyRef, IntResponse](), Retry: retryOf(command.OpStrlen)},
	KVType:       {Name: "kv.type", schema: schemaOf[KeyRef, TextResponse](), Retry: retryOf(command.OpTTL)},
	KVScan:       {Name: "kv.scan", schema: schemaOf[ScanRequest, ScanResponse](), Retry: retryOf(command.OpScan)},
	KVBuckets:    {Name: "kv.buckets", schema: schemaOf[BucketsRequest, List[BucketRow]](), Retry: retryOf(command.OpListKeyspaces)},
	KVLargest:    {Name: "kv.largest", schema: schemaOf[LargestRequest, List[ValueRow]](), Retry: retryOf(command.OpListLargest)},
	KVFlush:      {Name: "kv.flush", schema: schemaOf[FlushRequest, BoolResponse](), Retry: retryOf(command.OpFlush)},
	KVWait:       {Name: "kv.wait", schema: schemaOf[WaitRequest, Nullable[WaitResponse]](), Retry: retryOf(command.OpGetVersion), WaitParam: "timeout_ms"},
	KVHGet:       {Name: "kv.hget", schema: schemaOf[FieldRef, ValueResponse](), Retry: retryOf(command.OpHashGet)},
	KVHMGet:      {Name: "kv.hmget", schema: schemaOf[FieldsRequest, List[ValueResponse]](), Retry: retryOf(command.OpHashGet)},
	KVHExists:    {Name: "kv.hexists", schema: schemaOf[FieldRef, BoolResponse](), Retry: retryOf(command.OpHashGet)},
	KVHSet:       {Name: "kv.hset", schema: schemaOf[HSetRequest, IntResponse](), Retry: retryOf(command.OpHashSet)},
	KVHSetNX:     {Name: "kv.hsetnx", schema: schemaOf[HSetNXRequest, BoolResponse](), Retry: retryOf(command.OpHashSetIfAbsent)},
	KVHDel:       {Name: "kv.hdel", schema: schemaOf[FieldsRequest, IntResponse](), Retry: retryOf(command.OpHashDelete)},
	KVHIncrBy:    {Name: "kv.hincr_by", schema: schemaOf[HIncrByRequest, IntResponse](), Retry: retryOf(command.OpHashIncr)},
	KVHLen:       {Name: "kv.hlen", schema: schemaOf[KeyRef, IntResponse](), Retry: retryOf(command.OpHashLen)},
	KVHGetAll:    {Name: "kv.hgetall", schema: schemaOf[KeyRef, HashResponse](), Retry: retryOf(command.OpHashGetAll)},
	KVHKeys:      {Name: "kv.hkeys", schema: schemaOf[KeyRef, List[BinaryResponse]](), Retry: retryOf(command.OpHashGetAll)},
	KVHVals:      {Name: "kv.hvals", schema: schemaOf[KeyRef, List[BinaryResponse]](), Retry: retryOf(command.OpHashGetAll)},

	CacheAttach: {Name: "cache.attach", schema: schemaOf[EmptyRequest, CacheAttachResponse]()},
	CacheReport: {Name: "cache.report", schema: schemaOf[CacheReportRequest, NilResponse]()},
}

var methodByName = func() map[string]Method {
	byName := make(map[string]Method, len(methods))
	for _, m := range Methods() {
		byName[m.String()] = m
	}
	return byName
}()

// Methods returns every method except Unknown.
func Methods() []Method {
	var all []Method
	for m := Unknown + 1; int(m) < len(methods); m++ {
		all = append(all, m)
	}
	return all
}

// Spec returns the properties of m.
func (m Method) Spec() MethodSpec { return methods[m] }

// String returns the wire name of m.
func (m Method) String() string { return methods[m].Name }

// RequestType returns the struct type that holds the parameters of m.
func (m Method) RequestType() reflect.Type { return methods[m].schema.requestType }

// ResponseType returns the type that holds the result of m.
func (m Method) ResponseType() reflect.Type { return methods[m].schema.responseType }
