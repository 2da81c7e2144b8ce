// Package config declares, loads and validates the daemon's settings.
//
// Each field of [Config] is a setting. Its comment and struct tags define the TOML key, the
// COATCHECK_* environment variable, the flag, the default and the allowed values. After changing a
// field, run make generate to update docs/coatcheck.example.toml and docs/settings.md.
//
//	key      TOML key, or section name for a struct field
//	default  default value, in environment variable syntax
//	min, max inclusive range of an integer, duration or size
//	oneof    allowed values, separated by spaces
//	allow    description of the allowed values; "absolute path" and "unix:" are enforced
//	flag     usage text of the serve flag, starting with the argument's name
//
// Flags override the environment, which overrides the file, which overrides the defaults. Tenant
// settings can only be set in the file, because their variable names would be ambiguous.
//
// [Load] reports all errors together, each with its source, key, value and the allowed
// values. Unknown keys are errors, so a typo is never silently ignored. Validation looks up users
// and groups, but does not bind addresses or open the files that settings refer to.
package config

import (
	"io/fs"
	"log/slog"
	"slices"
	"time"
)

// Config holds all settings. The zero value is invalid; use [Default] or [Load]. Copies share the
// Tenants slice, which is sorted by name and must not be modified.
type Config struct {
	// Socket is the path of the Unix socket that PHP and the CLI connect to. Access is controlled
	// by its mode and group: any user with write permission can use the daemon.
	Socket string `key:"socket" default:"/run/coatcheck/coatcheck.sock" allow:"a path of at most 103 bytes (99 on macOS)" flag:"PATH of the Unix socket that PHP connects to"`

	// SocketMode sets the socket's permissions, in octal. The default admits the daemon's user and
	// the socket's group.
	SocketMode fs.FileMode `key:"socket_mode" default:"0660"`

	// SocketGroup is the group that owns the socket, which should grant nothing else. The daemon
	// must run as root or as a member of this group. If empty, the daemon's own group is used.
	SocketGroup string `key:"socket_group" default:"" allow:"a local group name or GID, or empty"`

	// SiteUser is the Unix user that owns the values and named locks of the default tenant. Other
	// users of socket, or of a Unix socket in resp, are refused them, except for its aliases in
	// session.user_aliases, root and the daemon's user. If empty, every user shares them. The
	// default comes from a file named site_user beside the configuration file, in which the first
	// installation of a package stores the user of the default php-fpm pool.
	SiteUser string `key:"site_user" default:"" allow:"a user name or UID, or empty"`

	// Data is the directory in which sessions, locks and values are persisted; see the journal
	// section. It is created if necessary and cannot be shared between daemons. If empty, all data
	// is held in memory and lost on restart. A cluster server requires it. On an agent it holds
	// only the files that track local lock holders across restarts, which are otherwise created
	// next to the socket.
	Data string `key:"data" default:"" allow:"a directory, or empty" flag:"DIR for persistent data; in-memory only if empty"`

	// RESP is the listen address of the default tenant's Redis protocol endpoint, which is disabled
	// if empty. A Unix socket uses socket_mode and socket_group. A non-loopback address requires
	// resp_password_file. Connections are not encrypted.
	RESP Addr `key:"resp" default:"" allow:"unix:/path, host:port, or empty" flag:"ADDR of the Redis-protocol endpoint; disabled if empty"`

	// RESPPasswordFile is a file containing the password that clients of resp must send, like
	// requirepass in Redis. Use a long random one. If empty, authentication is disabled. The file
	// needs the same permissions as journal.key_file.
	RESPPasswordFile string `key:"resp_password_file" default:"" allow:"an absolute path, or empty"`

	// Admin is the listen address for the status page, health checks and metrics, which are
	// disabled if empty. The status page lists the locks of all tenants, so prefer a Unix socket on
	// multi-tenant hosts: it has mode 0600, whereas any local user can reach a loopback address. A
	// non-loopback address requires admin_token_file.
	Admin Addr `key:"admin" default:"" allow:"unix:/path, host:port, or empty" flag:"ADDR of the status page, health and metrics; disabled if empty"`

	// AdminTokenFile is a file containing a token of at least 16 characters. If set, admin requests
	// over TCP, except /healthz, /readyz and /safe-to-stop, must present it as a bearer token or as
	// the Basic authentication password (with any user name). Connections are not encrypted, so use a
	// private network or a TLS proxy. The file needs the same permissions as journal.key_file.
	AdminTokenFile string `key:"admin_token_file" default:"" allow:"an absolute path, or empty"`

	// FPM is the address of the php-fpm pool to monitor (listen in the pool configuration).
	FPM Addr `key:"fpm" default:"" allow:"unix:/path, host:port, or empty" flag:"ADDR of the php-fpm pool, unix:/path or host:port"`

	// FPMStatus is the address of the pool's status listener (pm.status_listen), which responds
	// even when all workers are busy. If empty, status requests go to fpm and need an idle worker.
	FPMStatus Addr `key:"fpm_status" default:"" allow:"unix:/path, host:port, or empty"`

	// LogLevel is the minimum severity of log messages.
	LogLevel slog.Level `key:"log_level" default:"info" flag:"LEVEL of logging: debug, info, warn or error"`

	// LogFormat selects key=value text or JSON log lines.
	LogFormat string `key:"log_format" default:"text" oneof:"text json"`

	// Lock configures lock leases.
	Lock Lock `key:"lock"`

	// Session configures the ownership of sessions. PHP sets their lifetime.
	Session Session `key:"session"`

	// Journal configures persistence. It applies only if data is set.
	Journal Journal `key:"journal"`

	// Limits bounds client connections and their buffers.
	Limits Limits `key:"limits"`

	// Memory configures memory limits and eviction for stored data.
	Memory Memory `key:"memory"`

	// Redis configures the Redis protocol endpoints of all tenants.
	Redis Redis `key:"redis"`

	// Cluster configures replication across nodes, and is enabled by setting role. See
	// /usr/share/doc/coatcheck/cluster.md.
	Cluster Cluster `key:"cluster"`

	// Tenants defines isolated keyspaces with their own sockets and quotas, one table per tenant.
	// NAME consists of 1 to 64 letters, digits, underscores and hyphens. The top-level socket
	// belongs to the tenant "default", whose quotas and allowed_uids go in [tenants.default]. A
	// quota of 0 means unlimited. Tenant settings have no environment variables.
	Tenants []Tenant `key:"tenants"`
}

// MaxTenants is the largest number of tenants in a configuration.
const MaxTenants = 4096

// Tenant is the section [tenants.NAME].
type Tenant struct {
	// Name is taken from the table header.
	Name string

	// Socket is the path of the tenant's Unix socket. All of its clients belong to this tenant.
	// Leave it empty for the default tenant and for tenants that only use the Redis protocol.
	Socket string `key:"socket" default:"" allow:"a unique absolute path of at most 103 bytes (99 on macOS), or empty"`

	// RESP is the listen address of the tenant's Redis protocol endpoint. All of its clients belong
	// to this tenant. A Unix socket uses mode, owner and group. A TCP address requires
	// resp_password_file, and so does allowed_uids.
	RESP Addr `key:"resp" default:"" allow:"unix:/path, host:port, or empty"`

	// RESPPasswordFile is like the top-level resp_password_file, for this tenant's resp.
	RESPPasswordFile string `key:"resp_password_file" default:"" allow:"an absolute path, or empty"`

	// Mode sets the socket's permissions, in octal.
	Mode fs.FileMode `key:"mode" default:"0660"`

	// Owner is the user that owns the socket. If empty, the daemon's own user is used. Any other
	// owner requires the daemon to run as root.
	Owner string `key:"owner" default:"" allow:"a local user name or UID, or empty"`

	// Group is the group that owns the socket, as in socket_group.
	Group string `key:"group" default:"" allow:"a local group name or GID, or empty"`

	// AllowedUIDs restricts the socket to the listed user names or UIDs, verified with SO_PEERCRED.
	// All other users, including root, are rejected. If empty, only the socket's permissions apply.
	// Redis protocol clients authenticate with a password instead.
	AllowedUIDs UIDs `key:"allowed_uids" default:""`

	// MemoryLimit bounds the estimated memory usage of this tenant's data. Reaching it evicts only
	// this tenant's entries. Without it, the tenant's sessions can exhaust memory.limit.
	MemoryLimit Size `key:"memory_limit" default:"0" min:"0" max:"16777216MiB"`

	// Connections is the maximum number of concurrent connections for this tenant, across both
	// protocols. The global limits.connections also applies.
	Connections int `key:"connections" default:"0" min:"0" max:"1000000"`

	// RequestsPerSecond is the tenant's rate limit across both protocols, with a burst of one
	// second's worth of requests. Excess requests are rejected with a retry delay. Commits,
	// releases, renewals and end-of-request notifications count toward the limit but are never
	// rejected.
	RequestsPerSecond int `key:"requests_per_second" default:"0" min:"0" max:"10000000"`

	// Waiters is the maximum number of blocked requests for this tenant, above which kv.wait is
	// rejected. Lock waiters count toward the limit but are never rejected, because continuing
	// without the session lock could lose an update.
	Waiters int `key:"waiters" default:"0" min:"0" max:"1000000"`
}

// Lock is the section [lock].
type Lock struct {
	// Lease is the default lease of a session lock. The daemon renews leases while the client is
	// connected, so this only bounds how long a lock outlives the failure of its holder's daemon.
	// For a hung holder, see max_hold.
	Lease time.Duration `key:"lease" default:"30s" min:"100ms" max:"24h"`

	// MaxHold is how long the daemon renews a session lock. The default is the maximum, so that a
	// slow request keeps its lock as it does with files. A lower value limits how long a stuck
	// request delays its visitor, but rejects its write if another request takes the lock. 0
	// disables renewal: the lock expires with its lease. Named locks are not affected.
	MaxHold time.Duration `key:"max_hold" default:"720h" min:"0s" max:"720h"`

	// SlowWait is the duration from which a wait for a lock is logged, with the route that waited
	// and the route that blocked it. 0 disables these messages.
	SlowWait time.Duration `key:"slow_wait" default:"1s" min:"0s" max:"24h"`
}

// Session is the section [session].
type Session struct {
	// UserAliases lets Unix users share sessions. By default each user has its own, as with PHP's
	// files handler. "deploy=www-data" gives the user deploy the sessions of www-data. The left
	// side is a name, a UID, or * for every user that is not listed.
	UserAliases UserAliases `key:"user_aliases" default:""`
}

// Journal is the section [journal]. It has no effect without data.
type Journal struct {
	// Fsync determines how much data a power failure can lose. A daemon crash alone never loses
	// acknowledged writes. Cluster servers ignore it, and behave as with always.
	//   - state: cache entries and bookkeeping, and nothing else unless the disk is slow at that moment.
	//   - everysec: up to one second of writes.
	//   - always: none. Each write waits for fsync; concurrent writes share one call.
	//   - no: whatever the kernel had not yet flushed.
	Fsync string `key:"fsync" default:"state" oneof:"state everysec always no"`

	// Values controls whether values are persisted along with sessions and locks. Disabling it
	// reduces disk writes, but every restart then loses all values: the cache, and also state such
	// as counters, revoked tokens and the locks of Redis clients. It must be true in a cluster,
	// where the replicated log contains all values.
	Values bool `key:"values" default:"true"`

	// SnapshotAfter is the journal size that triggers compaction into a snapshot. If the previous
	// snapshot is larger, its size is the threshold instead. Higher values mean fewer snapshots and
	// slower startup. Reserve disk space for three times the size of a snapshot plus this value.
	SnapshotAfter Size `key:"snapshot_after" default:"64MiB" min:"64KiB" max:"1048576MiB"`

	// KeyFile enables encryption at rest (AES-256-GCM). The file contains one key of 64 hexadecimal
	// digits per line. The first key encrypts; any key can decrypt. To rotate, prepend a new key,
	// restart, and remove the old key once the log reports that all files use the new one. The file
	// must be owned by root or the daemon's user and be inaccessible to others, except that a
	// root-owned file may be readable by one of the daemon's groups.
	KeyFile string `key:"key_file" default:"" allow:"an absolute path, or empty"`
}

// Limits is the section [limits].
type Limits struct {
	// MaxFrame is the maximum size of a request, a response or a Redis command. The largest session
	// or value is a few hundred bytes smaller. Buffers grow as data arrives, up to this size per
	// connection.
	MaxFrame Size `key:"max_frame" default:"16MiB" min:"64KiB" max:"256MiB"`

	// Connections is the maximum number of concurrent client connections across all tenants. Redis
	// protocol connections are counted separately, so that they cannot crowd out sessions. Each
	// php-fpm worker holds one, which costs a file descriptor and a few kilobytes. The open file
	// limit (ulimit -n) must be higher than this value, or twice as high with a Redis endpoint.
	Connections int `key:"connections" default:"10000" min:"1" max:"1000000"`

	// InputBuffer is the per-tenant memory limit for pending requests, across both protocols. A PHP
	// request over 64 KiB may reserve at most half of the remaining space; otherwise it waits a few
	// seconds. At the limit, clients that send more partial input are disconnected and requests that
	// would block are rejected. It must be at least twice max_frame. auto is as for output_buffer.
	// It covers:
	//   - partially received requests, beyond the first 4 KiB per connection.
	//   - commands queued between MULTI and EXEC.
	//   - Redis commands that arrive while the client is not reading its replies.
	//   - blocked requests, at twice the length of the key or lock name, plus 8 KiB if the
	//     connection has other requests pending.
	InputBuffer AutoSize `key:"input_buffer" default:"auto" min:"1MiB" max:"65536MiB"`

	// OutputBuffer is the per-tenant memory limit for responses that clients have not yet read,
	// across both protocols. A response over 64 KiB may reserve at most half of the remaining
	// space; otherwise it waits a few seconds and is then rejected. Clients that do not read a
	// response within 10 seconds are disconnected. It must be at least twice max_frame and twice
	// redis.max_reply. auto is an eighth of memory.limit up to 256MiB, but at least 4MiB more than
	// that minimum.
	OutputBuffer AutoSize `key:"output_buffer" default:"auto" min:"1MiB" max:"65536MiB"`

	// MessageTimeout is the time allowed for the handshake, and for the rest of a request to arrive
	// after its first byte. Redis commands get an extra second per MiB. Slower clients are
	// disconnected, which frees their buffers. PHP connections that hold a lock are exempt, because
	// disconnecting them would release it.
	MessageTimeout time.Duration `key:"message_timeout" default:"30s" min:"100ms" max:"1h"`
}

// Memory is the section [memory].
type Memory struct {
	// Limit bounds the estimated memory usage of all stored data: at least 64KiB, or 0 for no limit. auto is a
	// quarter of the host's memory, the cgroup's memory or the data directory's file system,
	// whichever is smallest. At the limit, the least recently used cache entries and sessions are
	// evicted, apart from a guaranteed share for each kind. Locks are never evicted.
	Limit AutoSize `key:"limit" default:"auto" min:"0" max:"16777216MiB"`

	// Eviction selects the values that may be evicted at a memory limit, like maxmemory-policy in
	// Redis. It does not apply to sessions, or to the entries that the cache drivers mark as
	// evictable. They do not mark those of a store or pool that opts out, or of Laravel's add() and
	// increment(). Values that cannot be evicted may use half of a limit, and further writes of such
	// values are rejected. The policy applies to all tenants, and to the keys that Redis clients use
	// as locks.
	//   - noeviction: none.
	//   - volatile-lru: those that have a TTL, least recently used first.
	//   - allkeys-lru: all, least recently used first.
	Eviction string `key:"eviction" default:"noeviction" oneof:"noeviction volatile-lru allkeys-lru"`

	// Compression selects how string values of 1KiB or more are stored. Sessions and hashes are
	// never compressed. A change applies to later writes, and all stored values stay readable. In a
	// cluster, the setting of the key's leader applies.
	//   - s2: fast compression.
	//   - zstd: less memory and disk space, but slower reads and writes.
	//   - none: for values that the application has already compressed or encrypted.
	Compression string `key:"compression" default:"s2" oneof:"s2 zstd none"`

	// NearCache is the size of each tenant's near cache: shared memory from which the extension
	// reads values without a request. It is allocated on first use and counts toward limit and the
	// tenant's limit. auto is the smallest of 32MiB, a 16th of the tenant's limit, and a 16th of
	// limit divided by the number of tenants. 0, or any size below 1MiB, disables it.
	NearCache AutoSize `key:"near_cache" default:"auto" min:"0" max:"65536MiB"`
}

// Redis is the section [redis]. It has no effect without resp.
type Redis struct {
	// MaxArguments is the maximum number of arguments per command.
	MaxArguments int `key:"max_arguments" default:"262144" min:"16" max:"1048576"`

	// MaxReply is the maximum size of a reply. Commands that would exceed it return an error.
	MaxReply Size `key:"max_reply" default:"64MiB" min:"64KiB" max:"4GiB"`

	// SplitTransactions lets a cluster execute a MULTI block whose keys span replication groups as one
	// transaction per group, instead of rejecting it with CROSSSLOT. Drupal's cache and putMany() of
	// Laravel's Redis driver need this. Other clients can then see a part of a transaction, and a fault
	// or a full store can leave only a part applied. Set it on each node that Redis clients connect to.
	SplitTransactions bool `key:"split_transactions" default:"false"`

	// IdleTimeout closes connections that have been idle for this long; 0 disables it. Partially
	// received commands are subject to limits.message_timeout instead.
	IdleTimeout time.Duration `key:"idle_timeout" default:"0s" min:"0s" max:"720h"`
}

// Cluster is the section [cluster].
type Cluster struct {
	// Role is "server" for a node that holds replicas and votes, or "agent" for one that stores
	// nothing and forwards requests to the servers. A server requires data, bind, advertise,
	// peer_bind and secret_file. An agent requires servers and secret_file. If empty, the daemon
	// runs standalone.
	Role string `key:"role" default:"" allow:"server, agent, or empty if standalone"`

	// ClusterID names the cluster. Nodes with a different ID cannot join, even with the same
	// secret.
	ClusterID string `key:"cluster_id" default:"coatcheck" allow:"1 to 64 letters, digits, dots, underscores or hyphens"`

	// Name identifies this node. It defaults to the name in the node's certificate or, without a
	// certificate, to the hostname. A server's name is its identity: it must be unique and must
	// never change. An agent's name appears only in listings and logs.
	Name string `key:"name" default:"" allow:"1 to 64 letters, digits, dots, underscores or hyphens, or empty"`

	// Servers lists the peer addresses (peer_advertise) that an agent connects to. One reachable
	// server is enough to discover the others. Hostnames are resolved repeatedly and may have
	// multiple addresses.
	Servers AddrList `key:"servers" default:""`

	// Zone is a server's failure domain, such as an availability zone. Replicas are spread across
	// zones.
	Zone string `key:"zone" default:"" allow:"1 to 64 letters, digits, dots, underscores or hyphens, or empty"`

	// Replicas is the number of servers that hold each key. A server reads it when the cluster is
	// bootstrapped; afterwards, change it with coatcheck cluster set-replicas.
	Replicas int `key:"replicas" default:"3" allow:"1, 3 or 5"`

	// VerifyInterval is how often a server's replicas compare checksums with their peers.
	VerifyInterval time.Duration `key:"verify_interval" default:"10m" min:"1s" max:"720h"`

	// Probation is how long a node that was slow or unreachable must be healthy before others rely
	// on it again. Until then, a server is not given leadership, and a node that has repeatedly delayed
	// cache writes reads without its near cache. It doubles after each relapse, up to 16 times this value.
	Probation time.Duration `key:"probation" default:"30s" min:"0" max:"1h"`

	// Bind is a server's TCP and UDP listen address for gossip, which servers use to discover each
	// other.
	Bind Addr `key:"bind" default:"" allow:"host:port, or empty"`

	// Advertise is the gossip address that other servers use to reach this one. It is never
	// auto-detected.
	Advertise Addr `key:"advertise" default:"" allow:"host:port, or empty"`

	// PeerBind is a server's TCP listen address for replication and forwarded requests.
	PeerBind Addr `key:"peer_bind" default:"" allow:"host:port, or empty"`

	// PeerAdvertise is the address that other nodes use to reach peer_bind. It defaults to the host
	// of advertise with the port of peer_bind.
	PeerAdvertise Addr `key:"peer_advertise" default:"" allow:"host:port, or empty"`

	// Join lists the gossip addresses of seed servers, and may include this one. Seeds and known
	// servers are contacted every second until they are connected. Hostnames are resolved
	// repeatedly and may have multiple addresses.
	Join AddrList `key:"join" default:""`

	// SecretFile contains the cluster's shared secrets, one per line. The first is used and all are
	// accepted, which allows rotation. The file needs the same permissions as journal.key_file.
	SecretFile string `key:"secret_file" default:"" allow:"an absolute path, or empty if standalone"`

	// TLSCert is this node's certificate file. If tls_cert, tls_key and tls_ca are set, nodes need a
	// certificate signed by the CA to join. Otherwise the shared secret is sufficient.
	TLSCert string `key:"tls_cert" default:"" allow:"an absolute path, or empty"`

	// TLSKey is the private key file for tls_cert.
	TLSKey string `key:"tls_key" default:"" allow:"an absolute path, or empty"`

	// TLSCA is the CA certificate file used to verify other nodes.
	TLSCA string `key:"tls_ca" default:"" allow:"an absolute path, or empty"`

	// TLSMode introduces certificates into a running cluster. Restart all nodes with "accept", then
	// with "present", and then with "require". Nodes that are more than one step apart reject each
	// other, and having no tls_cert is the step before "accept".
	//
	//   - accept: also accept certificates of the CA, but do not present tls_cert yet.
	//   - present: present tls_cert, but still accept nodes that have only the secret.
	//   - require: accept only certificates of the CA.
	TLSMode string `key:"tls_mode" default:"require" oneof:"accept present require"`
}

// The values of Cluster.Role in a cluster.
const (
	RoleServer = "server"
	RoleAgent  = "agent"
)

// Enabled reports whether the daemon is part of a cluster.
func (c Cluster) Enabled() bool { return c.Role != "" }

// IsServer reports whether the daemon is a cluster server.
func (c Cluster) IsServer() bool { return c.Role == RoleServer }

// IsAgent reports whether the daemon is a cluster agent.
func (c Cluster) IsAgent() bool { return c.Role == RoleAgent }

// Tenant returns the settings of the named tenant, or the defaults if it is not configured.
func (c Config) Tenant(name string) Tenant {
	if i, exists := c.findTenant(name); exists {
		return c.Tenants[i]
	}
	return newTenant(name)
}

// RedisEndpoint is the Redis protocol listener of a tenant.
type RedisEndpoint struct {
	Tenant       string
	Setting      string // the key of Address
	Address      Addr
	PasswordFile string
}

// RedisEndpoints returns the configured listeners.
func (c Config) RedisEndpoints() []RedisEndpoint {
	all := []RedisEndpoint{{Tenant: DefaultTenant, Setting: "resp", Address: c.RESP, PasswordFile: c.RESPPasswordFile}}
	for _, t := range c.Tenants {
		all = append(all, RedisEndpoint{
			Tenant:       t.Name,
			Setting:      tenantsSection + "." + t.Name + ".resp",
			Address:      t.RESP,
			PasswordFile: t.RESPPasswordFile,
		})
	}
	return slices.DeleteFunc(all, func(e RedisEndpoint) bool { return e.Address.IsZero() })
}

// Default returns the default settings.
func Default() Config { return newLoader().config }
