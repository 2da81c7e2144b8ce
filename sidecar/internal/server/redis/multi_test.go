package redis

import (
	"io"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

func TestTransaction_RepeatsRefusalThatRedisWouldNotMake(t *testing.T) {
	s, path := startServer(t)
	defer s.Close()
	oversized := encode(strings.Fields("DEL" + strings.Repeat(" k", 100))...)
	for _, tc := range []struct{ commands, replies string }{
		{commands: oversized, replies: "-LIMIT -LIMIT"},
		{commands: "SADD set member\n", replies: "-UNSUPPORTED -UNSUPPORTED"},
		{commands: "RENAME a b\n", replies: "-UNSUPPORTED -UNSUPPORTED"},
		{commands: "RENAME a b\nGET\n", replies: "-UNSUPPORTED -ERR -UNSUPPORTED"},
		{commands: "GET\n", replies: "-ERR +QUEUED"}, // as in Redis
	} {
		for end, endReply := range map[string]string{"EXEC": "-EXECABORT", "DISCARD": "+OK"} {
			c := dial(t, path)
			io.WriteString(c, "MULTI\n"+tc.commands+"SET lock mine NX\n"+end+"\nEXISTS lock\n")
			for reply := range strings.FieldsSeq("+OK " + tc.replies + " " + endReply + " :0") {
				c.expect(reply)
			}
			c.Close()
		}
	}
}

func TestTransaction_StaysRefusedAfterThrottlingEnds(t *testing.T) {
	c := newTestConn(t)
	c.JoinTenant(tenant.New("slow", tenant.Limits{Rate: 1}))
	c.feed("MULTI\r\n" + strings.Repeat("GET k\r\n", 10))
	c.JoinTenant(tenant.New("unlimited", tenant.Limits{}))
	if got := c.feed("SET lock mine NX\r\n"); !strings.HasPrefix(got, "-THROTTLED") {
		t.Errorf("reply = %q, want THROTTLED", got)
	}
}
