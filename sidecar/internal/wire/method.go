package wire

import "reflect"

// Method identifies a protocol method. Only its name is sent on the wire, so the numeric values may
// change between releases.
type Method uint8

// The methods, in the order of docs/protocol.md. Unknown stands for any unrecognized name.
const (
	Unknown Method = iota

	Hello
	ServerPing
	ServerStatus
	ServerLocks
	ServerSessions
	ServerOverview
	ServerCancel
	ServerEndRequest

	ClusterMembers
	ClusterJoin
	ClusterLeave
	ClusterForget
	ClusterReload

	SessionOpen
	SessionCommit
	SessionRegenerate
	SessionRelease
	SessionIsLocked
	SessionDestroy
	SessionExists
	SessionHold
	SessionForceRelease
	SessionEnd

	LockAcquire
	LockRenew
	LockRelease
	LockInfo
	LockList
	LockForceRelease

	KVGet
	KVMGet
	KVSet
	KVSetNX
	KVDel
	KVDelIfEq
	KVExpire
	KVExpireIfEq
	KVPersist
	KVTTL
	KVIncrBy
	KVAppend
	KVGetDel
	KVExists
	KVStrlen
	KVScan
	KVFlush
	KVWait
)

// MethodSpec describes a method.
type MethodSpec struct {
	Name string

	schema schema
}

var methods = [...]MethodSpec{
	Unknown: {Name: "unknown"},

	Hello:            {Name: "hello", schema: schemaOf[HelloRequest]()},
	ServerPing:       {Name: "server.ping", schema: schemaOf[EmptyRequest]()},
	ServerStatus:     {Name: "server.status", schema: schemaOf[EmptyRequest]()},
	ServerLocks:      {Name: "server.locks", schema: schemaOf[ServerLocksRequest]()},
	ServerSessions:   {Name: "server.sessions", schema: schemaOf[ServerSessionsRequest]()},
	ServerOverview:   {Name: "server.overview", schema: schemaOf[EmptyRequest]()},
	ServerCancel:     {Name: "server.cancel", schema: schemaOf[CancelRequest]()},
	ServerEndRequest: {Name: "server.end_request", schema: schemaOf[EndRequest]()},

	ClusterMembers: {Name: "cluster.members", schema: schemaOf[EmptyRequest]()},
	ClusterJoin:    {Name: "cluster.join", schema: schemaOf[ClusterJoinRequest]()},
	ClusterLeave:   {Name: "cluster.leave", schema: schemaOf[EmptyRequest]()},
	ClusterForget:  {Name: "cluster.forget", schema: schemaOf[ClusterForgetRequest]()},
	ClusterReload:  {Name: "cluster.reload", schema: schemaOf[EmptyRequest]()},

	SessionOpen:         {Name: "session.open", schema: schemaOf[SessionOpenRequest]()},
	SessionCommit:       {Name: "session.commit", schema: schemaOf[SessionCommitRequest]()},
	SessionRegenerate:   {Name: "session.regenerate", schema: schemaOf[SessionRegenerateRequest]()},
	SessionRelease:      {Name: "session.release", schema: schemaOf[SessionLockRequest]()},
	SessionIsLocked:     {Name: "session.is_locked", schema: schemaOf[SessionLockRequest]()},
	SessionDestroy:      {Name: "session.destroy", schema: schemaOf[SessionDestroyRequest]()},
	SessionExists:       {Name: "session.exists", schema: schemaOf[SessionRef]()},
	SessionHold:         {Name: "session.hold", schema: schemaOf[SessionHoldRequest]()},
	SessionForceRelease: {Name: "session.force_release", schema: schemaOf[SessionForceReleaseRequest]()},
	SessionEnd:          {Name: "session.end", schema: schemaOf[SessionEndRequest]()},

	LockAcquire:      {Name: "lock.acquire", schema: schemaOf[LockAcquireRequest]()},
	LockRenew:        {Name: "lock.renew", schema: schemaOf[LockRenewRequest]()},
	LockRelease:      {Name: "lock.release", schema: schemaOf[LockReleaseRequest]()},
	LockInfo:         {Name: "lock.info", schema: schemaOf[LockInfoRequest]()},
	LockList:         {Name: "lock.list", schema: schemaOf[LockListRequest]()},
	LockForceRelease: {Name: "lock.force_release", schema: schemaOf[LockRef]()},

	KVGet:        {Name: "kv.get", schema: schemaOf[KeyRef]()},
	KVMGet:       {Name: "kv.mget", schema: schemaOf[MGetRequest]()},
	KVSet:        {Name: "kv.set", schema: schemaOf[SetRequest]()},
	KVSetNX:      {Name: "kv.setnx", schema: schemaOf[SetNXRequest]()},
	KVDel:        {Name: "kv.del", schema: schemaOf[KeysRequest]()},
	KVDelIfEq:    {Name: "kv.del_if_eq", schema: schemaOf[DelIfEqRequest]()},
	KVExpire:     {Name: "kv.expire", schema: schemaOf[ExpireRequest]()},
	KVExpireIfEq: {Name: "kv.expire_if_eq", schema: schemaOf[ExpireIfEqRequest]()},
	KVPersist:    {Name: "kv.persist", schema: schemaOf[KeyRef]()},
	KVTTL:        {Name: "kv.ttl", schema: schemaOf[KeyRef]()},
	KVIncrBy:     {Name: "kv.incr_by", schema: schemaOf[IncrByRequest]()},
	KVAppend:     {Name: "kv.append", schema: schemaOf[AppendValueRequest]()},
	KVGetDel:     {Name: "kv.getdel", schema: schemaOf[KeyRef]()},
	KVExists:     {Name: "kv.exists", schema: schemaOf[KeysRequest]()},
	KVStrlen:     {Name: "kv.strlen", schema: schemaOf[KeyRef]()},
	KVScan:       {Name: "kv.scan", schema: schemaOf[ScanRequest]()},
	KVFlush:      {Name: "kv.flush", schema: schemaOf[FlushRequest]()},
	KVWait:       {Name: "kv.wait", schema: schemaOf[WaitRequest]()},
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

// String returns the wire name of m.
func (m Method) String() string { return methods[m].Name }

// RequestType returns the struct type that holds the parameters of m.
func (m Method) RequestType() reflect.Type { return methods[m].schema.requestType }
