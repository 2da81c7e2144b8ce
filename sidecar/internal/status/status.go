// Package status defines the report in which a daemon describes itself. It is the result of
// server.status and /v1/status, and the data of the status page and of the status, top, members and
// doctor commands. A report contains no session IDs, session data or lock tokens.
//
// The json tags name the fields in both JSON and MessagePack. An embedded pointer is a group of
// fields that are present or absent together.
package status

// Query selects what a Report covers.
type Query struct {
	// Tenant restricts the report to what that tenant's clients may see. If it is empty, the report
	// covers the whole daemon, and only operators may see it.
	Tenant string
	// Members adds Cluster.Membership. On an agent, that takes a request to a server.
	Members bool
	// Details adds Report.Details and Contents.MemoryDetails, which take scans. It requires an
	// empty Tenant.
	Details bool
	// Contention adds Report.Contention. In a cluster, that takes requests to all nodes.
	Contention bool
	// Capacity adds Report.Capacity. In a cluster, that takes requests to all leaders.
	Capacity bool
	// SessionUser restricts the session locks in Report.Contention to one owner, unless it is empty.
	SessionUser string
}

// The values of Report.Scope on a cluster node.
const (
	ScopeCluster       = "cluster"
	ScopeLocalReplicas = "local replicas"
)

// Report is the status of a daemon. It must be available during an outage, so each part that can
// fail has an error field.
type Report struct {
	Version  string `json:"version"`
	UptimeMS int64  `json:"uptime_ms"`
	// IsStarting means that the daemon serves no data yet, typically because it is replaying its journal.
	IsStarting bool `json:"starting,omitempty"`
	// Scope says what Contents and the listed locks cover. It is empty in standalone mode.
	Scope string `json:"scope,omitempty"`
	// SessionUser owns the sessions of the client that requested the report.
	SessionUser string `json:"session_user,omitempty"`
	// IsUserUnknown means that the client acts under a name that is neither an account nor the target
	// of an alias.
	IsUserUnknown bool `json:"user_unknown,omitempty"`

	Usage

	Pool    *Pool    `json:"pool,omitempty"`    // nil if no php-fpm pool is configured
	Cluster *Cluster `json:"cluster,omitempty"` // nil in standalone mode
	Tenants []Tenant `json:"tenants,omitempty"` // only in a report on the whole daemon
	Details *Details `json:"details,omitempty"`

	Contention *Contention `json:"contention,omitempty"`
	Capacity   *Capacity   `json:"capacity,omitempty"`
}

// Capacity tells an import whether a tenant's sessions fit. It covers the whole cluster, even on a
// server, and counts each key once.
type Capacity struct {
	Setting      string `json:"setting"`       // the name of the limit that applies
	SettingBytes int64  `json:"setting_bytes"` // its value on one server; 0 if unlimited
	LimitBytes   int64  `json:"limit_bytes"`   // what all servers can store with that value

	ProtectedBytes   int64 `json:"protected_bytes"` // includes imported sessions
	LabeledBytes     int64 `json:"labeled_bytes"`
	ValueBytes       int64 `json:"value_bytes"`
	UnevictableBytes int64 `json:"unevictable_bytes"`
	NearCacheBytes   int64 `json:"near_cache_bytes"`

	// EvictedProtected counts sessions. It decreases if a server restarts or stops leading.
	EvictedProtected int64 `json:"evicted_protected_sessions"`

	Error string `json:"error,omitempty"` // set if the other fields are unknown
}

// Tenant is the usage of one tenant.
type Tenant struct {
	Name string `json:"tenant"`
	Usage
}

// Usage describes the clients and the data of one tenant, or of all.
type Usage struct {
	Connections int `json:"connections"` // on this node
	Waiters     int `json:"waiters"`     // on this node

	*Contents        // nil if Error is set
	Error     string `json:"error,omitempty"`

	NearCache NearCache `json:"near_cache"`
}

// Contents counts what is stored.
type Contents struct {
	Sessions         int   `json:"sessions"`
	Locks            int   `json:"locks"`
	Values           int   `json:"values"`
	Memory           int64 `json:"memory"`
	MemoryLimit      int64 `json:"memory_limit"`      // 0 if unlimited
	UnevictableBytes int64 `json:"unevictable_bytes"` // named locks, and values that cannot be evicted
	LabeledBytes     int64 `json:"labeled_bytes"`     // sessions that have a label
	Evicted          int64 `json:"evicted"`           // values
	EvictedSessions  int64 `json:"evicted_sessions"`
	EvictedLabeled   int64 `json:"evicted_labeled_sessions"` // included in EvictedSessions

	MemoryDetails *MemoryDetails `json:"memory_details,omitempty"`
}

// unevictableWarningPercent leaves time to react before writes are rejected, which happens at a
// little under half of the limit.
const unevictableWarningPercent = 40

// IsNearUnevictableLimit reports whether writes of values that cannot be evicted will soon be
// rejected, or already are.
func (c *Contents) IsNearUnevictableLimit() bool {
	return c.MemoryLimit != 0 && c.UnevictableBytes*100/c.MemoryLimit >= unevictableWarningPercent
}

// IsEvictingProtected reports MemoryDetails.IsEvictingProtected, or false without details.
func (c *Contents) IsEvictingProtected() bool {
	return c.MemoryDetails != nil && c.MemoryDetails.IsEvictingProtected
}

// ProtectedEvictionAdvice follows a warning about IsEvictingProtected, and precedes the advice to
// raise the limit.
const ProtectedEvictionAdvice = "Idle sessions and bots that return cookies also cause this. To tell users from them, " +
	"set coatcheck.label_key to the session key that identifies a user."

// UnevictableValuesAdvice is the alternative to raising a limit that unevictable values have reached.
const UnevictableValuesAdvice = "If the values are a cache, set memory.eviction instead. " +
	"That setting applies to the whole daemon, and also evicts the locks of Redis clients, such as Nextcloud's."

// MemoryDetails breaks down Contents.Memory.
type MemoryDetails struct {
	NearCacheBytes int64      `json:"near_cache_bytes"`
	IsTenantLimit  bool       `json:"is_tenant_limit"`      // MemoryLimit is the tenant's own
	Categories     []Category `json:"categories,omitempty"` // only for a Tenant

	// IsEvictingProtected is set if an unlabeled session of a returning visitor was evicted within the
	// last minute.
	IsEvictingProtected bool `json:"is_evicting_protected"`
}

// Category is the memory usage of one kind of entries, such as a bucket.
type Category struct {
	Name    string `json:"name"`
	Entries int    `json:"entries"`
	Bytes   int64  `json:"bytes"`
	Note    string `json:"note,omitempty"` // explains a category that has no entries of its own
}

// NearCache describes the near cache of this node. Its counters cover the time since startup.
type NearCache struct {
	Size          int64 `json:"size"` // in bytes; 0 until it is first used
	Hits          int64 `json:"hits"`
	Misses        int64 `json:"misses"`
	HitPercent    int64 `json:"hit_percent"`
	Invalidations int   `json:"invalidations"`
}

// Pool is the state of the php-fpm pool.
type Pool struct {
	*Workers        // nil if Error is set
	Error    string `json:"error,omitempty"`
}

// Workers is what php-fpm reports about a pool.
type Workers struct {
	Name  string `json:"name"`
	Busy  int    `json:"busy"`
	Idle  int    `json:"idle"`
	Queue int    `json:"queue"` // requests that wait for a worker; always 0 on a Unix socket
	// IsExhausted means that all workers are busy, and that the pool will start no more.
	IsExhausted bool `json:"exhausted"`
}

// Total returns the number of workers.
func (w *Workers) Total() int { return w.Busy + w.Idle }

// Details holds what operators need to diagnose the whole daemon.
type Details struct {
	Host           string   `json:"host"`
	NotReadyReason string   `json:"not_ready_reason"` // empty if the daemon is ready
	SessionOpens   int64    `json:"session_opens"`    // since startup
	Disk           *Disk    `json:"disk"`             // nil without a journal
	LastBackup     *Backup  `json:"last_backup"`      // nil if none is known
	Locks          []Lock   `json:"locks"`            // most contended first; at most MaxLocks
	History        []Sample `json:"history"`          // the last hour, oldest first
	Sockets        []string `json:"sockets"`          // of all tenants
	Clients        []Client `json:"clients"`

	// AllWaiters is Usage.Waiters for all nodes. Like the waiters of Locks, it lacks those of MissingNodes.
	AllWaiters   int      `json:"all_waiters"`
	MissingNodes []string `json:"missing_nodes,omitempty"`

	// The Unix users that have used the default tenant's values or named locks since startup, and those
	// that site_user has refused. Aliases are resolved, and root and the daemon's user are left out.
	ValueUsers   []string `json:"value_users,omitempty"`
	RefusedUsers []string `json:"refused_users,omitempty"`

	UnsupportedRedis UnsupportedRequests `json:"unsupported_redis,omitempty"` // since startup
}

// The values of Client.Product.
const (
	ProductExtension = "php-coatcheck"
	ProductComposer  = "coatcheck-client"
)

// Client is the latest handshake of a user's PHP clients. The kernel reports UID. The client chooses
// Product, Version and SAPI, which are therefore only for display.
type Client struct {
	Tenant  string `json:"tenant"`
	UID     int    `json:"uid"`
	Product string `json:"product"`
	Version string `json:"version"`
	SAPI    string `json:"sapi"`
}

// Disk describes the file system of the data directory.
type Disk struct {
	Directory string `json:"directory"`
	FreeBytes int64  `json:"free_bytes"` // including what the journal has reserved
	// SnapshotBytes estimates the size of the next snapshot.
	SnapshotBytes int64 `json:"snapshot_bytes"`
	// JournalBytes is the size to which the journal grows before it is compacted.
	JournalBytes int64 `json:"journal_bytes"`
	// FsyncMS is the duration of recent fsyncs, or of a write or fsync that is taking longer.
	FsyncMS int64 `json:"fsync_ms"`
	// SkipsSyncs means that responses have recently not waited for their fsync, because it was too slow.
	SkipsSyncs  bool   `json:"skips_syncs"`
	SyncsWrites bool   `json:"syncs_writes"`    // each write waits for an fsync
	Error       string `json:"error,omitempty"` // set if FreeBytes is unknown
}

// Backup describes the last backup that succeeded. The CBOR keys are permanent.
type Backup struct {
	FinishedAt int64 `json:"finished_at" cbor:"1,keyasint"` // Unix milliseconds
	// MaxAgeMS is the age at which the next one is overdue. Nil and 0 mean never.
	MaxAgeMS *int64 `json:"max_age_ms" cbor:"2,keyasint"`
}
