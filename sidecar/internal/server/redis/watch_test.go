package redis

import (
	"context"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// watchOutage is an executor that has no quorum during WATCH.
type watchOutage struct{ command.Executor }

func (e watchOutage) Do(ctx context.Context, c command.Command) (command.Result, error) {
	if c.Op() == command.OpWatch {
		return command.Result{}, command.ErrUnavailable
	}
	return e.Executor.Do(ctx, c)
}

func TestWatch_OutageAbortsTransaction(t *testing.T) {
	s, listener := newServer(t, watchOutage{newMemoryExecutor()})
	go s.Serve()
	defer s.Close()
	c := dial(t, listener.Addr().String())
	for _, step := range []struct{ command, want string }{
		{"SET lock theirs", "+OK"},
		{"WATCH lock", "-TRYAGAIN"},
		{"MULTI", "+OK"},
		{"DEL lock", "+QUEUED"},
		{"EXEC", "-EXECABORT Transaction discarded because of: TRYAGAIN"},
		{"EXISTS lock", ":1"},
	} {
		c.send(strings.Fields(step.command)...)
		c.expect(step.want)
	}
}

func TestWatch_ThrottlingAbortsTransaction(t *testing.T) {
	c := newTestConn(t)
	c.JoinTenant(tenant.New("slow", tenant.Limits{Rate: 1}))
	got := c.feed(strings.Repeat("WATCH k\r\n", 10) + "MULTI\r\nEXEC\r\n")
	if !strings.Contains(got, "+OK\r\n-EXECABORT Transaction discarded because of: THROTTLED") {
		t.Errorf("replies = %q, want MULTI to succeed and EXEC to abort", got)
	}
}

func TestWatch_KeysCountAgainstTenantQuota(t *testing.T) {
	s, path := startServer(t, func(c *Config) {
		c.Tenant = tenant.New("test", tenant.Limits{InputBuffer: 2000})
	})
	defer s.Close()
	c := dial(t, path)
	for _, key := range []string{"a", "b"} {
		c.send("UNWATCH")
		c.expect("+OK")
		c.send("WATCH", strings.Repeat(key, 1000))
		c.expect("+OK")
	}
	c.send("WATCH", strings.Repeat("c", 1000))
	if got := c.readUntilClosed(); !strings.Contains(got, "limits.input_buffer") {
		t.Errorf("last replies = %q, want the quota error", got)
	}
}
