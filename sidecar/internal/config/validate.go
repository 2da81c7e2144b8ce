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
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
)

// A rule is a condition that the tags of a field cannot say.
type rule struct {
	key    string
	broken bool
	why    string
}

// rules returns the rules for single settings.
func (c *Config) rules() []rule {
	return []rule{
		{"socket", c.Socket == "", "without a socket PHP cannot reach the daemon"},
		{"socket", len(c.Socket) > maxSocketPath, fmt.Sprintf("the path has %d bytes", len(c.Socket))},
		{"socket", strings.HasPrefix(c.Socket, "unix:"), `write the path alone, without "unix:"`},
		{"socket", strings.HasPrefix(c.Socket, "@"), "an abstract socket has no permissions"},
		{"socket_group", !groupExists(c.SocketGroup), "there is no such group on this machine"},
		{
			"admin", c.Admin.Network == "tcp" && !c.Admin.isLoopback() && c.AdminTokenFile == "",
			"other machines can use it without a password: set admin_token_file, or use a loopback address or a Unix socket",
		},
		{"cluster.cluster_id", c.Cluster.ClusterID != "" && !transport.ValidName(c.Cluster.ClusterID), "a cluster cannot have this name"},
		{"cluster.name", c.Cluster.Name != "" && !transport.ValidName(c.Cluster.Name), "a host cannot have this name"},
	}
}

// clustering returns the rules for the settings of a cluster. While bind is empty, the other
// settings have no effect, so it is a mistake to set them.
func (c *Config) clustering() []rule {
	x := c.Cluster
	if x.Bind.IsZero() {
		return []rule{{"cluster.bind", !reflect.DeepEqual(x, Default().Cluster), "other settings of [cluster] are given, which have no effect without it"}}
	}
	return []rule{
		{"cluster.cluster_id", x.ClusterID == "", "a cluster needs a name"},
		{"cluster.bootstrap_expect", x.Expect == 0, "say how many hosts there are to be: so many must meet before the cluster begins"},
		{"cluster.advertise", x.Advertise.IsZero(), "set the address at which the other hosts reach cluster.bind"},
		{"cluster.peer_bind", x.PeerBind.IsZero(), "the daemons need an address for their connections"},
		{"cluster.secret_file", x.SecretFile == "", "no cluster starts without a secret; make one with: coatcheck cluster secret"},
		{"cluster.tls_cert", (x.TLSCert == "") != (x.TLSKey == "") || (x.TLSCert == "") != (x.TLSCA == ""), "give all of tls_cert, tls_key and tls_ca, or none"},
	}
}

// rules returns the rules for single settings of a tenant.
func (t Tenant) rules() []rule {
	key := func(name string) string { return tenants + "." + t.Name + "." + name }
	all := []rule{
		{key("socket"), len(t.Socket) > maxSocketPath, fmt.Sprintf("the path has %d bytes", len(t.Socket))},
		{key("owner"), t.Owner != "" && !userExists(t.Owner), "there is no such user on this machine"},
		{key("group"), !groupExists(t.Group), "there is no such group on this machine"},
	}
	if t.Name == DefaultTenant {
		const why = "the socket of the tenant default is the one at the top of the file: set socket, socket_mode and socket_group there"
		all = append(all,
			rule{key("socket"), t.Socket != "", why}, rule{key("mode"), t.Mode != newTenant("").Mode, why},
			rule{key("owner"), t.Owner != "", why}, rule{key("group"), t.Group != "", why})
	}
	return all
}

// DefaultTenant is the name of the tenant that uses the socket at the top of the file.
const DefaultTenant = "default"

// sockets returns rules against two settings with the same socket path, and against a tenant that
// no client can reach.
func (c *Config) sockets() (all []rule) {
	taken := make(map[string]string) // keys by paths
	take := func(key, path string) {
		path = strings.TrimSuffix(filepath.Clean(path), server.TemporarySuffix)
		other, twice := taken[path]
		all = append(all, rule{key, twice, "it is the path of " + other + " too (names end with " + server.TemporarySuffix + " while a socket is made)"})
		taken[path] = key
	}
	take("socket", c.Socket)
	for i, a := range []Addr{c.RESP, c.Admin, c.Gate.Address} {
		if a.Network == "unix" {
			take([]string{"resp", "admin", "gate.address"}[i], a.Address)
		}
	}
	for _, t := range c.Tenants {
		key := tenants + "." + t.Name + ".socket"
		if t.Socket != "" {
			take(key, t.Socket)
			continue
		}
		all = append(all, rule{
			key, t.Name != DefaultTenant && c.Redis.Users == "",
			"no client can reach this tenant: give it a socket, or users of the Redis protocol (redis.users)",
		})
	}
	return all
}

// relations returns the rules for several settings together. They are checked only if each single
// setting is valid.
func (c *Config) relations() []rule {
	return append(slices.Concat(c.sockets(), c.clustering(), c.redisAccess()), []rule{
		{"limits.input_buffer", c.Limits.Unfinished < c.Limits.MaxFrame, "a message of limits.max_frame would never fit"},
		{"limits.input_buffer", !c.RESP.IsZero() && c.Limits.Unfinished < c.Redis.MaxCommand, "a command of redis.max_command would never fit"},
		{"limits.output_buffer", c.Limits.Unread < 2*c.Limits.MaxFrame, "an answer of limits.max_frame would never fit: it may take half"},
		{"limits.output_buffer", !c.RESP.IsZero() && c.Limits.Unread < 2*c.Redis.OutputBuffer, "a reply of redis.max_reply would never fit: it may take half"},
		{
			"resp", c.RESP.Network == "tcp" && !c.RESP.isLoopback() && c.Redis.Users == "",
			"other machines can use it without a password: set redis.users, or use a loopback address or a Unix socket",
		},
	}...)
}

// redisAccess returns rules against a Redis endpoint that gives more clients access to the tenant
// "default" than that tenant's own socket does. This can happen only without redis.users. A Unix
// socket for the Redis protocol is safe with several tenants: it has the same mode and group as the
// tenant's own socket.
func (c *Config) redisAccess() []rule {
	open := !c.RESP.IsZero() && c.Redis.Users == ""
	others := slices.DeleteFunc(slices.Clone(c.Tenants), func(t Tenant) bool { return t.Name == DefaultTenant })
	return []rule{
		{
			"resp", open && len(c.Tenant(DefaultTenant).AllowedUIDs) > 0,
			"without redis.users all Redis clients belong to the tenant default, and tenants.default.allowed_uids does not apply to them: set redis.users, or remove allowed_uids",
		},
		{
			"resp", open && c.RESP.Network == "tcp" && len(others) > 0,
			"without redis.users every user of this machine belongs to the tenant default there, including those of other tenants: set redis.users, or use a Unix socket",
		},
	}
}

// validate reports every value that is not allowed.
func (l *loader) validate() {
	all, rules := slices.Clone(settings), l.config.rules()
	for _, t := range l.config.Tenants {
		all, rules = append(all, settingsOfTenant(t.Name)...), append(rules, t.rules()...)
	}
	for _, s := range all {
		if why := s.complaint(s.in(&l.config)); why != "" {
			l.refuse(s, l.origin(s), why)
		}
	}
	l.apply(rules)
	if len(l.problems) == 0 {
		l.apply(l.config.relations())
	}
}

func (l *loader) apply(rules []rule) {
	for _, r := range rules {
		if !r.broken {
			continue
		}
		s, ok := settingByKey(r.key)
		if !ok {
			panic("config: a rule for the unknown setting " + r.key)
		}
		l.refuse(s, l.origin(s), r.why)
	}
}

// origin returns the value as it was given, or the default.
func (l *loader) origin(s setting) given {
	if g, ok := l.given[s.key]; ok {
		return g
	}
	return l.at(s.key, s.initial())
}

// groupExists accepts a name that this machine knows, any number, and the empty name.
func groupExists(group string) bool {
	if _, err := strconv.ParseUint(group, 10, 32); group == "" || err == nil {
		return true
	}
	_, err := user.LookupGroup(group)
	return err == nil
}

func userExists(name string) bool {
	_, err := userID(name)
	return err == nil
}
