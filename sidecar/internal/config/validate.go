package config

import (
	"fmt"
	"os/user"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// rule is an evaluated constraint that struct tags cannot express.
type rule struct {
	key      string
	violated bool
	reason   string
}

const tildeReason = "~ is not expanded: write the absolute path"

// minMemoryLimit holds a few dozen small sessions. A lower limit has usually lost its unit.
const minMemoryLimit = 64 * KiB

func memoryRule(key string, limit Size) rule {
	return rule{key, limit > 0 && limit < minMemoryLimit, `too small to hold sessions: use at least "64KiB", with a unit as in "512MiB", or 0 for no limit`}
}

// rules returns the constraints on individual global settings.
func (c *Config) rules() []rule {
	return []rule{
		{"socket", c.Socket == "", "required for PHP to reach the daemon"},
		{"socket", len(c.Socket) > maxSocketPath, fmt.Sprintf("path is too long (%d bytes)", len(c.Socket))},
		{"socket", strings.HasPrefix(c.Socket, "unix:"), `omit the "unix:" prefix`},
		{"socket", strings.HasPrefix(c.Socket, "@"), "abstract sockets have no access control"},
		{"socket", strings.HasPrefix(c.Socket, "~"), tildeReason},
		{"data", strings.HasPrefix(c.Data, "~"), tildeReason},
		memoryRule("memory.limit", Size(c.Memory.Limit)),
		{"site_user", strings.ContainsAny(c.SiteUser, ":,=*\"' \t\r\n"), "must be one user name or UID"},
		{"socket_group", !groupExists(c.SocketGroup), "unknown group"},
		{
			"admin", c.Admin.Network == "tcp" && !c.Admin.isLoopback() && c.AdminTokenFile == "",
			"remotely accessible without authentication: set admin_token_file, or use a loopback address or a Unix socket",
		},
		{"cluster.role", c.Cluster.Enabled() && !c.Cluster.IsServer() && !c.Cluster.IsAgent(), "unknown role"},
		{"cluster.replicas", !slices.Contains([]int{1, 3, 5}, c.Cluster.Replicas), "unsupported number of replicas"},
		{"cluster.zone", c.Cluster.Zone != "" && !transport.ValidName(c.Cluster.Zone), "invalid zone"},
		{"cluster.cluster_id", !transport.ValidName(c.Cluster.ClusterID), "invalid cluster ID"},
		{"cluster.name", c.Cluster.Name != "" && !transport.ValidName(c.Cluster.Name), "invalid node name"},
	}
}

// clusterRules requires the settings that the role needs, and rejects those that it would silently
// ignore.
func (c *Config) clusterRules() []rule {
	cluster, defaults := c.Cluster, Default().Cluster
	if !cluster.Enabled() {
		// A host is given these before coatcheck cluster join sets its role.
		defaults.Name, defaults.Zone = cluster.Name, cluster.Zone
		defaults.TLSCert, defaults.TLSKey, defaults.TLSCA, defaults.TLSMode = cluster.TLSCert, cluster.TLSKey, cluster.TLSCA, cluster.TLSMode
		return []rule{{"cluster.role", !reflect.DeepEqual(cluster, defaults), "required when other [cluster] settings are set"}}
	}
	common := []rule{
		{"cluster.secret_file", cluster.SecretFile == "", "a shared secret is required; generate one with: coatcheck cluster secret"},
		{"cluster.tls_cert", (cluster.TLSCert == "") != (cluster.TLSKey == "") || (cluster.TLSCert == "") != (cluster.TLSCA == ""), "set all of tls_cert, tls_key and tls_ca, or none"},
	}
	if cluster.IsServer() {
		return append(common, []rule{
			{"data", c.Data == "", "a server needs a data directory for its replicas"},
			{"journal.values", !c.Journal.Values, "not supported in a cluster: remove the setting"},
			{"cluster.bind", cluster.Bind.IsZero(), "a listen address for gossip is required"},
			{"cluster.advertise", cluster.Advertise.IsZero(), "set the address at which other servers reach cluster.bind"},
			{"cluster.peer_bind", cluster.PeerBind.IsZero(), "a listen address for peer connections is required"},
			{"cluster.servers", len(cluster.Servers) > 0, "only for agents: servers find each other through cluster.join"},
		}...)
	}
	const (
		noListener = "only for servers: an agent accepts no connections from other nodes"
		noReplicas = "only for servers: an agent holds no replicas"
	)
	return append(common, []rule{
		{"cluster.servers", len(cluster.Servers) == 0, "an agent needs the peer address of at least one server"},
		{"cluster.join", len(cluster.Join) > 0, "only for servers: an agent does not gossip, and connects to cluster.servers"},
		{"cluster.bind", !cluster.Bind.IsZero(), noListener},
		{"cluster.advertise", !cluster.Advertise.IsZero(), noListener},
		{"cluster.peer_bind", !cluster.PeerBind.IsZero(), noListener},
		{"cluster.peer_advertise", !cluster.PeerAdvertise.IsZero(), noListener},
		{"cluster.zone", cluster.Zone != "", noReplicas},
		{"cluster.replicas", cluster.Replicas != defaults.Replicas, noReplicas},
		{"cluster.verify_interval", cluster.VerifyInterval != defaults.VerifyInterval, noReplicas},
	}...)
}

// rules returns the constraints on individual tenant settings.
func (t Tenant) rules() []rule {
	key := func(name string) string { return tenantsSection + "." + t.Name + "." + name }
	all := []rule{
		{key("socket"), len(t.Socket) > maxSocketPath, fmt.Sprintf("path is too long (%d bytes)", len(t.Socket))},
		memoryRule(key("memory_limit"), t.MemoryLimit),
		{key("owner"), t.Owner != "" && !userExists(t.Owner), "unknown user"},
		{key("group"), !groupExists(t.Group), "unknown group"},
	}
	if t.Name == DefaultTenant {
		const reason = "the default tenant uses the top-level socket, socket_mode and socket_group"
		all = append(all,
			rule{key("socket"), t.Socket != "", reason}, rule{key("mode"), t.Mode != newTenant("").Mode, reason},
			rule{key("owner"), t.Owner != "", reason}, rule{key("group"), t.Group != "", reason})
		const redisReason = "the default tenant uses the top-level resp and resp_password_file"
		all = append(all,
			rule{key("resp"), !t.RESP.IsZero(), redisReason},
			rule{key("resp_password_file"), t.RESPPasswordFile != "", redisReason})
	}
	return all
}

// DefaultTenant is the name of the tenant served by the top-level socket.
const DefaultTenant = "default"

// socketRules rejects duplicate socket paths and unreachable tenants.
func (c *Config) socketRules() (all []rule) {
	keyByPath := make(map[string]string)
	claimPath := func(key, path string) {
		path = strings.TrimSuffix(filepath.Clean(path), platform.TemporarySocketSuffix)
		other, duplicate := keyByPath[path]
		all = append(all, rule{key, duplicate, "conflicts with " + other + " (sockets are created with a temporary " + platform.TemporarySocketSuffix + " suffix)"})
		keyByPath[path] = key
	}
	claimPath("socket", c.Socket)
	if c.RESP.Network == "unix" {
		claimPath("resp", c.RESP.Address)
	}
	if c.Admin.Network == "unix" {
		claimPath("admin", c.Admin.Address)
	}
	for _, t := range c.Tenants {
		if t.RESP.Network == "unix" {
			claimPath(tenantsSection+"."+t.Name+".resp", t.RESP.Address)
		}
		key := tenantsSection + "." + t.Name + ".socket"
		if t.Socket != "" {
			claimPath(key, t.Socket)
			continue
		}
		all = append(all, rule{
			key, t.Name != DefaultTenant && t.RESP.IsZero(),
			"tenant is unreachable: set its socket or resp",
		})
	}
	return all
}

// crossFieldRules returns the constraints between settings. They assume that each setting is valid
// on its own.
func (c *Config) crossFieldRules() []rule {
	holdsTwo := func(buffer AutoSize, message Size) bool { return buffer == Auto || Size(buffer) >= 2*message }
	return append(slices.Concat(c.socketRules(), c.clusterRules(), c.redisAccessRules()), []rule{
		{"limits.input_buffer", !holdsTwo(c.Limits.InputBuffer, c.Limits.MaxFrame), "must be at least twice limits.max_frame"},
		{"limits.output_buffer", !holdsTwo(c.Limits.OutputBuffer, c.Limits.MaxFrame), "must be at least twice limits.max_frame"},
		{"limits.output_buffer", len(c.RedisEndpoints()) > 0 && !holdsTwo(c.Limits.OutputBuffer, c.Redis.MaxReply), "must be at least twice redis.max_reply"},
	}...)
}

// redisAccessRules prevents a Redis endpoint without a password from bypassing its tenant's access
// control. A Unix socket is safe with multiple tenants, because it has the permissions of the
// tenant's socket.
func (c *Config) redisAccessRules() (all []rule) {
	isMultiTenant := slices.ContainsFunc(c.Tenants, func(t Tenant) bool { return t.Name != DefaultTenant })
	for _, e := range c.RedisEndpoints() {
		if e.PasswordFile != "" {
			continue
		}
		isTCP := e.Address.Network == "tcp"
		remedy := "set " + e.Setting + "_password_file"
		all = append(all, rule{
			key:      e.Setting,
			violated: isTCP && !e.Address.isLoopback(),
			reason:   "remotely accessible without authentication: " + remedy + ", or use a loopback address or a Unix socket",
		}, rule{
			key:      e.Setting,
			violated: len(c.Tenant(e.Tenant).AllowedUIDs) > 0,
			reason:   "unauthenticated Redis clients would bypass tenants." + e.Tenant + ".allowed_uids: " + remedy + ", or remove allowed_uids",
		}, rule{
			key:      e.Setting,
			violated: isTCP && isMultiTenant,
			reason:   "local users of other tenants could access the tenant " + e.Tenant + ": " + remedy + ", or use a Unix socket",
		})
	}
	return all
}

// validate records an error for every violated constraint.
func (l *loader) validate() {
	all := slices.Clone(settings)
	rules := l.config.rules()
	for _, t := range l.config.Tenants {
		all = append(all, settingsForTenant(t.Name)...)
		rules = append(rules, t.rules()...)
	}
	for _, s := range all {
		if reason := s.checkValue(s.field(&l.config)); reason != "" {
			l.rejectValue(s, l.effectiveValue(s), reason)
		}
	}
	l.checkRules(rules)
	if len(l.errs) == 0 {
		l.checkRules(l.config.crossFieldRules())
	}
}

func (l *loader) checkRules(rules []rule) {
	for _, r := range rules {
		if !r.violated {
			continue
		}
		s, ok := settingByKey(r.key)
		if !ok {
			panic("config: rule refers to unknown setting " + r.key)
		}
		l.rejectValue(s, l.effectiveValue(s), r.reason)
	}
}

// effectiveValue returns the configured value of s, or its default.
func (l *loader) effectiveValue(s setting) rawValue {
	if raw, ok := l.values[s.key]; ok {
		return raw
	}
	return l.locate(s.key, s.defaultText())
}

// groupExists reports whether group is empty, numeric or the name of a local group.
func groupExists(group string) bool {
	if _, err := strconv.ParseUint(group, 10, 32); group == "" || err == nil {
		return true
	}
	_, err := user.LookupGroup(group)
	return err == nil
}

func userExists(name string) bool {
	_, err := lookupUID(name)
	return err == nil
}
