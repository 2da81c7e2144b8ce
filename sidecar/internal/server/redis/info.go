package redis

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// redisVersion is the version of Redis whose commands and messages this package follows.
const redisVersion = "7.0.15"

func runInfo(c *conn, args [][]byte) errorReply {
	stats, errReply := c.stats()
	if errReply != "" {
		return errReply
	}
	uptime := int64(time.Since(c.s.started).Seconds())
	var b strings.Builder
	for _, section := range []struct {
		name  string
		lines []any // alternating names and values
	}{
		{"Server", []any{
			"redis_version", redisVersion, "redis_mode", "standalone", "coatcheck_version", c.s.cfg.Version,
			"process_id", os.Getpid(), "uptime_in_seconds", uptime, "uptime_in_days", uptime / 86400,
		}},
		{"Clients", []any{"connected_clients", c.Tenant.Connections.Used(), "maxclients", c.maxClients()}},
		{"Memory", []any{"used_memory", stats.Bytes, "used_memory_human", display.FormatSize(stats.Bytes), "maxmemory", stats.Limit}},
		{"Stats", []any{
			"total_connections_received", c.s.lastID.Load(), "total_commands_processed", c.Tenant.Requests(),
			"total_net_input_bytes", c.s.inputBytes.Load(), "total_net_output_bytes", c.s.outputBytes.Load(),
			"evicted_keys", stats.Evicted,
		}},
		{"Replication", []any{"role", "master", "connected_slaves", 0}},
		{"Keyspace", nil},
	} {
		if !includesSection(args[1:], strings.ToLower(section.name)) {
			continue
		}
		if section.name == "Keyspace" {
			if section.lines, errReply = c.keyspaceInfo(); errReply != "" {
				return errReply
			}
		}
		if b.Len() > 0 {
			b.WriteString("\r\n")
		}
		fmt.Fprintf(&b, "# %s\r\n", section.name)
		for line := range slices.Chunk(section.lines, 2) {
			fmt.Fprintf(&b, "%v:%v\r\n", line...)
		}
	}
	c.w.verbatim(b.String())
	return ""
}

func includesSection(names [][]byte, section string) bool {
	return len(names) == 0 || slices.ContainsFunc(names, func(name []byte) bool {
		return isKeyword(name, section, "default", "all", "everything")
	})
}

// maxClients returns the connection limit that applies to the tenant.
func (c *conn) maxClients() int64 {
	if tenantLimit := c.Tenant.Connections.Limit(); tenantLimit > 0 {
		return min(tenantLimit, int64(c.s.cfg.Connections.limit))
	}
	return int64(c.s.cfg.Connections.limit)
}

func (c *conn) stats() (command.Stats, errorReply) {
	cmd := &command.GetStats{Header: command.Header{Keyspace: command.Keyspace{Tenant: c.Tenant.Name}}}
	_, errReply := c.do(cmd)
	return cmd.Response, errReply
}

// maxKeyspaces limits the number of databases that INFO lists.
const maxKeyspaces = 10_000

// keyspaceInfo returns the number of values in each of the tenant's databases.
func (c *conn) keyspaceInfo() (lines []any, errReply errorReply) {
	cmd := &command.ListKeyspaces{
		Header:        command.Header{Keyspace: command.Keyspace{Tenant: c.Tenant.Name}},
		Limit:         maxKeyspaces,
		OnlyDatabases: true,
	}
	_, errReply = c.do(cmd)
	for _, s := range cmd.Response.Keyspaces {
		name := cmp.Or(s.Keyspace.Bucket, "0")
		lines = append(lines, "db"+name, fmt.Sprintf("keys=%d,expires=%d,avg_ttl=0", s.Values, s.Expiring))
	}
	return lines, errReply
}

func runConfigSet(c *conn, _ [][]byte) errorReply {
	c.reportUnsupported(status.UnsupportedCommand, "config|set")
	return "UNSUPPORTED CONFIG SET is not supported: edit the daemon's configuration file instead"
}

// announcedDatabases is Redis's default. SELECT accepts more, but monitoring tools create series for
// every announced database. They learn of the others from INFO, once those have keys.
const announcedDatabases = 16

func runConfigGet(c *conn, args [][]byte) errorReply {
	stats, errReply := c.stats()
	if errReply != "" {
		return errReply
	}
	settings := [][2]string{
		{"appendonly", "no"},
		{"databases", fmt.Sprint(announcedDatabases)},
		{"maxclients", fmt.Sprint(c.maxClients())},
		{"maxmemory", fmt.Sprint(stats.Limit)},
		{"maxmemory-policy", c.s.cfg.Eviction},
		{"proto-max-bulk-len", fmt.Sprint(c.s.cfg.MaxCommand)},
		{"save", ""},
		{"timeout", fmt.Sprint(int64(c.s.cfg.IdleTimeout.Seconds()))},
	}
	matched := make(map[string]bool)
	for _, pattern := range args[2:] {
		g, errReply := compileGlob(bytes.ToLower(pattern))
		if errReply == "" {
			errReply = c.yieldOrAbort() // there can be many long patterns
		}
		if errReply != "" {
			return errReply
		}
		for _, s := range settings {
			matched[s[0]] = matched[s[0]] || g.Match(s[0])
		}
	}
	found := slices.DeleteFunc(settings, func(s [2]string) bool { return !matched[s[0]] })
	c.w.mapHeader(len(found))
	for _, s := range found {
		c.w.bulkStrings(s[:]...)
	}
	return ""
}
