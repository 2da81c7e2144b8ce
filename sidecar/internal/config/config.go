// Package config is the one place where a setting of the daemon is declared, read and explained.
//
// Each field of Config is one setting. The comment and the tags of the field define everything
// else: the key in the TOML file, the variable COATCHECK_*, the flag of serve, the default, the
// allowed values and docs/coatcheck.example.toml. To add a setting, add a field with a comment and
// tags, and run go generate in this directory. The tags are
//
//	key      name in the file; in a section's field, the section
//	default  the default as one would write it in a variable
//	min, max the range of a number, a duration or a size
//	oneof    the words that are allowed, separated by spaces
//	allow    what is allowed, in words; "absolute path" and "unix:" are checked
//	flag     makes it a flag of serve: its line of help, beginning with its argument's name
//	flagname the name of the flag, if it differs from the key
//
// A value comes from the default, the file, the environment or a flag. A later source in this order
// overrides an earlier one.
//
// Guarantees: Load and Check report every problem, each with its place (file and line, variable or
// flag), the key, the given value and the allowed values. An unknown key in the file is an error,
// so a misspelt setting is never ignored silently. The package logs nothing and changes nothing.
//
// Does not guarantee that the daemon can listen on an address or open a file: only the start of the
// daemon shows this. Only users and groups are looked up on this machine.
//
// Each table [tenants.NAME] is one Tenant. Its settings have no variables and no flags, because one
// variable name could mean the settings of two tenants.
//
// Config is a plain value without locks, so it may be copied. Copies share the Tenants: do not
// change a Tenant in a copy.
package config

import (
	"io/fs"
	"log/slog"
	"slices"
	"time"
)

//go:generate go test -run ^TestTheExampleIsUpToDate$ . -update

// Config holds all settings. The zero Config is not valid: begin with Default.
type Config struct {
	// Socket is the path of the Unix socket that PHP and the command line connect to. Every user
	// with write permission on the socket can use the daemon, so its mode and group are the access
	// control.
	Socket string `key:"socket" default:"/run/coatcheck/coatcheck.sock" allow:"a path of at most 103 bytes" flag:"PATH of the Unix socket that PHP connects to"`

	// SocketMode is the permission bits of the socket, in octal. With the default, the daemon's
	// user and the socket's group may connect. With more bits, more users can read every session.
	SocketMode fs.FileMode `key:"socket_mode" default:"0660"`

	// SocketGroup is the group that owns the socket, usually the group of the php-fpm pool. The
	// daemon must run as root or as a member of this group. Empty means the daemon's own group.
	SocketGroup string `key:"socket_group" default:"" allow:"the name or number of a group of this machine, or empty"`

	// Data is the directory where the daemon stores sessions, locks and values, so that they
	// survive a restart. Section [journal] sets how they are stored. The daemon creates the
	// directory if it is missing. Only one daemon can use a directory at a time. Empty means memory
	// only: a restart loses everything.
	Data string `key:"data" default:"" allow:"a directory, or empty" flag:"DIR that keeps the data; empty means memory only"`

	// RESP is the address on which the daemon speaks the Redis protocol. Empty turns it off. A Unix
	// socket gets socket_mode and socket_group. An address that other machines can reach needs
	// redis.users. The connection is not encrypted.
	RESP Addr `key:"resp" default:"" allow:"unix:/path, or host:port, or empty" flag:"ADDR of the Redis-protocol endpoint; empty means off"`

	// Admin is the address of the status page, the health and the metrics. Empty turns them off.
	// The pages show the locks of all tenants and their holders. A Unix socket has mode 0600, so
	// only root and the daemon's user can open it: use it if there are several tenants. Every user
	// of this machine can reach a loopback address. Any other address needs admin_token_file.
	Admin Addr `key:"admin" default:"" allow:"unix:/path, or host:port, or empty" flag:"ADDR of the status page, health and metrics; empty means off"`

	// AdminTokenFile is the path of a file with a token of at least 16 characters. With it, every
	// request to admin over TCP needs the token, except /healthz and /readyz. Browsers ask for it
	// as a password, and accept any user name. Programs send it as a bearer token. The connection
	// is not encrypted: use it within a private network, or behind a proxy with TLS.
	AdminTokenFile string `key:"admin_token_file" default:"" allow:"an absolute path, or empty"`

	// FPM is the address of the php-fpm pool: the value of listen in the pool's configuration file.
	FPM Addr `key:"fpm" default:"" allow:"unix:/path, or host:port, or empty" flag:"ADDR of the php-fpm pool, unix:/path or host:port"`

	// FPMStatus is the address of the pool's status page: the value of pm.status_listen in the
	// pool's configuration file. This address answers even while all workers are busy. Empty means
	// the address in fpm, which answers only when a worker is free.
	FPMStatus Addr `key:"fpm_status" default:"" allow:"unix:/path, or host:port, or empty"`

	// LogLevel is the lowest severity that is logged. The lower it is, the faster the log grows.
	// Use debug to find faults.
	LogLevel slog.Level `key:"log_level" default:"info" flag:"LEVEL from which lines are logged: debug, info, warn or error"`

	// LogFormat is the format of the log lines: text for people, json for programs.
	LogFormat string `key:"log_format" default:"text" oneof:"text json"`

	// Lock sets how long locks last.
	Lock Lock `key:"lock"`

	// Session sets how long sessions live.
	Session Session `key:"session"`

	// Gate limits how many requests of one session are in PHP at a time: see docs/gate.md.
	Gate Gate `key:"gate"`

	// Journal sets how data is stored on disk. It has no effect if data is empty.
	Journal Journal `key:"journal"`

	// Limits sets how many connections and how much memory clients may use.
	Limits Limits `key:"limits"`

	// Memory sets how much memory sessions, locks and values may use.
	Memory Memory `key:"memory"`

	// Redis sets the limits and users of the Redis protocol. It has no effect if resp is empty.
	Redis Redis `key:"redis"`

	// Cluster makes this daemon a member of a cluster: several daemons that form one store. See
	// docs/cluster.md. The cluster is off while bind is empty.
	Cluster Cluster `key:"cluster"`

	// Tenants is a table for each tenant: one of several users or sites that share the daemon.
	// NAME is the tenant's name, 1 to 64 of a-z A-Z 0-9 _ -. Tenants are separate: they can use the
	// same names for sessions, locks and keys without seeing each other's.
	// The setting socket at the top of the file is the socket of the tenant "default". Use
	// [tenants.default] to set quotas and allowed_uids for it. A quota of 0 means no limit. These
	// settings cannot be given as environment variables.
	Tenants []Tenant `key:"tenants"`
}

// Tenant is the section [tenants.NAME].
type Tenant struct {
	// Name is NAME.
	Name string

	// Socket is the path of this tenant's Unix socket. Every client that connects to it
	// belongs to this tenant. Leave it empty for a tenant that uses only the Redis protocol
	// (redis.users), and for the tenant "default".
	Socket string `key:"socket" default:"" allow:"an absolute path of at most 103 bytes that no other setting has, or empty"`

	// Mode is the permission bits of the socket, in octal, as in socket_mode.
	Mode fs.FileMode `key:"mode" default:"0660"`

	// Owner is the user that owns the socket. Empty means the daemon's own user. Only a
	// daemon that runs as root can set another user.
	Owner string `key:"owner" default:"" allow:"the name or number of a user of this machine, or empty"`

	// Group is the group that owns the socket, as in socket_group.
	Group string `key:"group" default:"" allow:"the name or number of a group of this machine, or empty"`

	// AllowedUIDs is the list of users that may connect to the socket, by name or
	// number. The daemon asks the kernel for the user of each connection (SO_PEERCRED). Other
	// users, root too, get an error and are disconnected. Empty allows every user that can open the
	// socket. The list does not apply to the Redis protocol, where users have passwords.
	AllowedUIDs UIDs `key:"allowed_uids" default:""`

	// MemoryLimit is how much memory the entries of this tenant may use. It replaces
	// memory.tenant_limit. When the limit is reached, the daemon evicts only values of this tenant.
	MemoryLimit Size `key:"memory_limit" default:"0" min:"0" max:"16777216MiB"`

	// Connections is how many clients of this tenant may be connected at a time, over
	// both protocols together. Further connections are rejected. The limits for all tenants
	// together are limits.connections and redis.connections.
	Connections int `key:"connections" default:"0" min:"0" max:"1000000"`

	// RequestsPerSecond is how many requests a second this tenant may send, over both
	// protocols together. All requests of one second may come at once. Further requests are
	// refused, and the error says how long to wait. Requests that finish something (a commit, a
	// release, a renewal, the end of a request) are counted, but never refused.
	RequestsPerSecond int `key:"requests_per_second" default:"0" min:"0" max:"10000000"`

	// Waiters is how many requests of this tenant may wait at a time. Further kv.wait
	// requests are refused. Requests that wait for a lock are counted, but never refused: a page
	// that continues without the lock of its session would lose an update.
	Waiters int `key:"waiters" default:"0" min:"0" max:"1000000"`
}

// Lock is the section [lock].
type Lock struct {
	// Lease is how long the lock of a session lasts without a renewal, if the client does not set
	// a time. The daemon renews the lock while the client is connected. So the lease matters only
	// for clients that hang or lose their connection: the longer it is, the longer other requests
	// wait for the lock of such a client.
	Lease time.Duration `key:"lease" default:"30s" min:"100ms" max:"24h"`

	// MaxHold is how long the daemon renews a session lock, and so how long a stuck request can
	// block its visitor. 0 disables renewal: the lock expires with its lease. Named locks are not
	// affected: they are renewed for as long as their process holds them.
	MaxHold time.Duration `key:"max_hold" default:"10m" min:"0s" max:"720h"`
}

// Session is the section [session].
type Session struct {
	// FirstLifetime is the lifetime of a session that was written only once. Bots and health
	// checks have such sessions. The second write gives a session its full lifetime. 0 means that
	// it has the full lifetime from the beginning. A login gives a session a new id, which is
	// written once too: so choose a time that is longer than visitors stay on one page.
	FirstLifetime time.Duration `key:"initial_lifetime" default:"0s" min:"0s" max:"720h"`

	// UserAliases lets Unix users share sessions. By default each user has its own, as with PHP's
	// files handler. "deploy=www-data" gives the user deploy the sessions of www-data. The left
	// side is a name, a UID, or * for every user that is not listed.
	UserAliases UserAliases `key:"user_aliases" default:""`
}

// Journal is the section [journal]. It has no effect without data.
type Journal struct {
	// Fsync sets what a power failure may cost. A crash of the daemon alone loses nothing.
	//   - everysec: the changes of the last second are lost.
	//   - always: nothing is lost, but each change waits for the disk. Changes that come at the
	//     same time share one wait.
	//   - no: everything is lost that the kernel had not yet written to the disk.
	Fsync string `key:"fsync" default:"everysec" oneof:"everysec always no"`

	// Values sets whether cached values are stored too. With false, only sessions and locks
	// are stored: the cache is empty after a restart, and the daemon writes less to the disk. A
	// daemon in a cluster does not start with false, because the log of a cluster has all values.
	Values bool `key:"values" default:"true"`

	// SnapshotAfter is the size at which the daemon replaces the journal with a snapshot of
	// all data. If the last snapshot was larger, the journal first grows to the size of that
	// snapshot. With a larger value snapshots are rarer, and the daemon takes longer to start. The
	// disk needs space for three times the stored data, plus this value.
	SnapshotAfter Size `key:"snapshot_after" default:"64MiB" min:"64KiB" max:"1048576MiB"`

	// KeyFile is the file with the keys that encrypt the stored data (AES-256-GCM): one key a
	// line, 64 hexadecimal digits each. The first key encrypts, and all keys decrypt. To change the
	// key, put a new key first and restart the daemon. Remove the old key when the log says that
	// all files use the new one. The file must belong to root or to the daemon's user, and no other
	// user may have access to it. Empty means that the data is not encrypted.
	KeyFile string `key:"key_file" default:"" allow:"the absolute path of a file, or empty"`
}

// Limits is the section [limits].
type Limits struct {
	// MaxFrame is the size of the largest message that a client may send or receive. The
	// largest session or value is some hundred bytes smaller. The daemon allocates memory for a
	// message as its bytes arrive. Each connection may use this much.
	MaxFrame Size `key:"max_frame" default:"16MiB" min:"64KiB" max:"256MiB"`

	// Connections is how many clients may be connected at a time, on the sockets of all tenants
	// together. Further connections are rejected. Each php-fpm worker keeps one connection, which
	// costs the daemon a file descriptor and some kilobytes. So the limit of open files (ulimit -n)
	// must be higher than this value.
	Connections int `key:"connections" default:"10000" min:"1" max:"1000000"`

	// Unfinished is how much memory the unfinished requests of one tenant may use, over both
	// protocols together. When it is used up, a client that sends more of an unfinished request is
	// disconnected, and a request that would have to wait is refused. The value must be at least
	// max_frame and redis.max_command. These requests are unfinished:
	//   - a request that has not arrived completely. The first 4 KiB of each connection are free.
	//   - a command between MULTI and EXEC.
	//   - a request that waits. It counts twice the length of its key's or lock's name, and 8 KiB
	//     more unless it is the only request of its client.
	Unfinished Size `key:"input_buffer" default:"256MiB" min:"1MiB" max:"65536MiB"`

	// Unread is how much memory the answers to one tenant may use, over both protocols
	// together. An answer counts from before it is built until the client has read it. An answer
	// above 64 KiB may use at most half of the memory that is free. If it needs more, it waits for
	// some seconds and is then refused. A client that does not read an answer within 10 seconds is
	// disconnected. The value must be at least twice max_frame and twice redis.max_reply.
	Unread Size `key:"output_buffer" default:"256MiB" min:"1MiB" max:"65536MiB"`

	// MessageTimeout is how long a client may take to send its first message (hello), and to
	// finish any message or Redis command that it began. A Redis command gets one second more for
	// each MiB. A client that takes longer is disconnected. The longer the timeout is, the longer
	// such clients hold memory.
	MessageTimeout time.Duration `key:"message_timeout" default:"30s" min:"100ms" max:"1h"`
}

// Memory is the section [memory].
type Memory struct {
	// Limit is how much memory all entries together may use, as the daemon estimates it. When
	// the limit is reached, the daemon evicts values of the tenant that uses the most memory. It
	// never evicts sessions or locks. A write that still does not fit is refused. The process
	// itself needs about a third more than this limit. 0 means no limit.
	Limit Size `key:"limit" default:"0" min:"0" max:"16777216MiB"`

	// TenantLimit is how much memory the entries of one tenant may use, if the tenant has no
	// memory_limit of its own. When the limit is reached, the daemon evicts only values of this
	// tenant. 0 means no limit: the sessions of one tenant can then fill the memory of all.
	TenantLimit Size `key:"tenant_limit" default:"0" min:"0" max:"16777216MiB"`

	// Eviction sets which values the daemon evicts when the memory limit is reached.
	//   - lru: the values that were not used for the longest time, found by samples.
	//   - volatile-ttl: the values that expire soonest. Values without an expiry stay.
	//   - noeviction: no values.
	Eviction string `key:"eviction" default:"lru" oneof:"lru volatile-ttl noeviction"`
}

// Redis is the section [redis]. It has no effect without resp.
type Redis struct {
	// Users is the file with the users of the Redis protocol, one a line: user:tenant:hash, with
	// a bcrypt hash of the password. A client that sends only a password is the user "default".
	// Other users of the machine must not be able to read the file. Empty means that clients need
	// no password.
	Users string `key:"users" default:"" allow:"the absolute path of a file, or empty"`

	// Connections is how many Redis clients may be connected at a time. Further connections are
	// rejected.
	Connections int `key:"connections" default:"10000" min:"1" max:"1000000"`

	// MaxArguments is how many arguments a command may have.
	MaxArguments int `key:"max_arguments" default:"65536" min:"16" max:"1048576"`

	// MaxCommand is the size of the largest command, and so of the largest value. The daemon
	// allocates memory for a command as its bytes arrive.
	MaxCommand Size `key:"max_command" default:"16MiB" min:"16KiB" max:"512MiB"`

	// OutputBuffer is the size of the largest reply. If a reply would be larger, the client
	// gets an error instead and should ask for less at a time.
	OutputBuffer Size `key:"max_reply" default:"64MiB" min:"64KiB" max:"4GiB"`

	// IdleTimeout is how long a client may send nothing before it is disconnected. 0 means no
	// limit. A command that has begun to arrive must always finish within limits.message_timeout.
	IdleTimeout time.Duration `key:"idle_timeout" default:"0s" min:"0s" max:"720h"`
}

// Cluster is the section [cluster].
type Cluster struct {
	// Bind is the address and port for gossip, over TCP and UDP. By gossip the hosts learn
	// which hosts are in the cluster. Empty means that this daemon runs alone.
	Bind Addr `key:"bind" default:"" allow:"host:port, or empty"`

	// ClusterID is the name of the cluster. Hosts with another cluster_id cannot join, even
	// with the same secret.
	ClusterID string `key:"cluster_id" default:"" allow:"1 to 64 of a-z A-Z 0-9 . _ -, or empty when there is no cluster"`

	// Name is the name of this host in lists and logs. Empty means the name in the host's
	// certificate, or the machine's name if there is no certificate.
	Name string `key:"name" default:"" allow:"1 to 64 of a-z A-Z 0-9 . _ -, or empty"`

	// Advertise is the address and port at which the other hosts reach bind. The daemon never
	// guesses it.
	Advertise Addr `key:"advertise" default:"" allow:"host:port, or empty"`

	// PeerBind is the address and port for the TCP connections between the daemons. They
	// carry everything except gossip.
	PeerBind Addr `key:"peer_bind" default:"" allow:"host:port, or empty"`

	// PeerAdvertise is the address and port at which the other hosts reach peer_bind. Empty
	// means the host of advertise and the port of peer_bind.
	PeerAdvertise Addr `key:"peer_advertise" default:"" allow:"host:port, or empty"`

	// Join is a list of gossip addresses (host:port) of other hosts. The list may include this
	// host. A name may have several addresses, and is looked up each time. Every ten seconds the
	// daemon tries the addresses in this list and the hosts that were in the cluster before.
	Join List `key:"join" default:""`

	// Expect is how many hosts the cluster has when it first starts. The cluster begins only
	// when this many hosts have met, so that no host starts a cluster of its own. Hosts may join
	// and leave later. Keep the value above half of their number.
	Expect int `key:"bootstrap_expect" default:"0" min:"0" max:"256"`

	// SecretFile is the file with the secrets that all hosts share, one a line. The daemon
	// uses the first secret and accepts all of them, so that you can change the secret. Only the
	// owner of the file may have access to it.
	SecretFile string `key:"secret_file" default:"" allow:"the absolute path of a file, or empty when there is no cluster"`

	// TLSCert is the file with this host's certificate (see coatcheck tls). With tls_cert,
	// tls_key and tls_ca, only hosts with a certificate of that authority can join. Without them,
	// every host that has the secret can join.
	TLSCert string `key:"tls_cert" default:"" allow:"the absolute path of a file, or empty"`

	// TLSKey is the file with the private key of the certificate.
	TLSKey string `key:"tls_key" default:"" allow:"the absolute path of a file, or empty"`

	// TLSCA is the file with the certificate of the authority.
	TLSCA string `key:"tls_ca" default:"" allow:"the absolute path of a file, or empty"`
}

// Tenant returns the settings of the named tenant. A tenant without a table has the defaults.
func (c Config) Tenant(name string) Tenant {
	c.Tenants = slices.Clone(c.Tenants)
	return *c.tenant(name)
}

// Default returns the default settings.
func Default() Config { return newLoader().config }

// Gate is the section [gate].
type Gate struct {
	// Address is where web servers request admission tickets and PHP claims them. Empty disables
	// the gate. A Unix socket gets socket_mode and socket_group. The gate has no authentication:
	// let only your web servers and PHP reach it.
	Address Addr `key:"address" default:"" allow:"unix:/path, or host:port, or empty" flagname:"gate" flag:"ADDR of the gate, which limits concurrent requests per session; empty means off"`

	// Concurrency is how many requests with the same session cookie may be in PHP at a time. Keep
	// it well below the pool's pm.max_children.
	Concurrency int `key:"concurrency" default:"4" min:"1" max:"1000"`

	// WaitTimeout is how long a request may queue before it is rejected with status 503. The web
	// server's timeout for /wait must be longer.
	WaitTimeout time.Duration `key:"wait_timeout" default:"1m" min:"100ms" max:"1h"`

	// ClaimTimeout is how long an admitted request may take to reach PHP before its slot goes to
	// the next request. It does not limit how long a request runs.
	ClaimTimeout time.Duration `key:"claim_timeout" default:"2s" min:"100ms" max:"1h"`
}
