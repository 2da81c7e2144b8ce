package redis

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

// echoPipeline returns n numbered commands of about 1 KB, and their replies.
func echoPipeline(n int) (commands, replies string) {
	var in, out strings.Builder
	for i := range n {
		text := fmt.Sprintf("%01000d", i)
		in.WriteString(encode("ECHO", text))
		fmt.Fprintf(&out, "$1000\r\n%s\r\n", text)
	}
	return in.String(), out.String()
}

func startServerWithoutWriteTimeout(t *testing.T) (*Server, string) {
	t.Helper()
	s, listener := newServer(t, newMemoryExecutor())
	s.net.WriteTimeout = time.Hour
	go s.Serve()
	return s, listener.Addr().String()
}

func awaitBacklog(t *testing.T, s *Server) {
	t.Helper()
	quota := &s.cfg.Tenant.InputBuffer
	waitFor(t, 10*time.Second, "the server stopped reading", func() bool { return quota.Used() >= quota.Limit()/2 })
}

func awaitEmptyInputBuffer(t *testing.T, s *Server) {
	t.Helper()
	waitFor(t, 10*time.Second, "input quota was not released", func() bool { return s.cfg.Tenant.InputBuffer.Used() == 0 })
}

func TestBacklog_ClientThatReadsMayExceedTheQuota(t *testing.T) {
	s, path := startServerWithoutWriteTimeout(t)
	defer s.Close()
	commands, want := echoPipeline(5_000)
	c := dial(t, path)
	go io.WriteString(c, commands)
	awaitBacklog(t, s)
	got := make([]byte, len(want))
	if n, err := io.ReadFull(c.r, got); string(got) != want {
		t.Fatalf("the replies differ; read %d of %d bytes: %v", n, len(want), err)
	}
	awaitEmptyInputBuffer(t, s)
	c.send("PING")
	c.expect("+PONG")
}

func TestBacklog_IsReleasedWithTheConnection(t *testing.T) {
	commands, _ := echoPipeline(2_000)
	for name, disconnect := range map[string]func(*Server, *client){
		"by the client": func(_ *Server, c *client) { c.Close() },
		"by the server": func(s *Server, _ *client) { s.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			s, path := startServerWithoutWriteTimeout(t)
			defer s.Close()
			c := dial(t, path)
			go io.WriteString(c, commands)
			awaitBacklog(t, s)
			disconnect(s, c)
			awaitEmptyInputBuffer(t, s)
		})
	}
}

func TestOversizedCommand_IsNotBuffered(t *testing.T) {
	s, path := startServer(t)
	defer s.Close()
	c := dial(t, path)
	c.send("SET", "k", strings.Repeat("v", 4*int(s.cfg.Tenant.InputBuffer.Limit())))
	c.expect("-LIMIT the command is too large")
	c.send("EXISTS", "k")
	c.expect(":0")
}

func TestOversizedCommand_FailsInOrderAndAbortsTransaction(t *testing.T) {
	s, path := startServer(t, func(c *Config) { c.Batching = true })
	defer s.Close()
	oversized := func(name string) string { return encode(strings.Fields(name + strings.Repeat(" k", 100))...) }
	for in, replies := range map[string]string{
		"INCR n\n" + oversized("DEL") + "INCR n\n":      ":1 -LIMIT :2",
		"MULTI\nINCR k\n" + oversized("DEL") + "EXEC\n": "+OK +QUEUED -LIMIT -EXECABORT",
		oversized("WATCH") + "MULTI\nINCR k\nEXEC\n":    "-LIMIT +OK +QUEUED -EXECABORT",
	} {
		c := dial(t, path)
		io.WriteString(c, in)
		for reply := range strings.FieldsSeq(replies) {
			c.expect(reply)
		}
	}
}
