package redis

import (
	"bytes"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// withUsers configures the users shop and blog. Their passwords are their names.
func withUsers(t *testing.T) func(*Config) {
	return func(c *Config) {
		c.Users = Users{"shop": {"test", []byte(hashOf(t, "shop"))}, "blog": {"test", []byte(hashOf(t, "blog"))}}
	}
}

// TestSilentStrangersKeepNobodyOut: Idle unauthenticated connections block no other client, and do
// not close authenticated connections.
func TestSilentStrangersKeepNobodyOut(t *testing.T) {
	s, path := serve(t, withUsers(t), func(c *Config) { c.Connections = tenant.NewQuota(10) })
	defer s.Close()
	var known []*client
	for range 8 {
		for range 12 {
			dial(t, path)
		}
		c := dial(t, path)
		c.send("AUTH", "shop", "shop")
		c.expect("+OK")
		known = append(known, c)
	}
	for _, c := range known {
		c.send("PING")
		c.expect("+PONG")
	}
	within(t, 10*time.Second, "unauthenticated who made room are still open", func() bool { return s.Connections() <= 10 })
	for range 2 { // authenticated connections may use the whole limit
		c := dial(t, path)
		c.send("AUTH", "blog", "blog")
		c.expect("+OK")
	}
	dial(t, path).expect(string("-" + errMaxClients))
	for _, c := range known {
		c.Close()
	}
	within(t, 10*time.Second, "places are not given back", func() bool { return s.cfg.Connections.Used() == 2 })
}

// TestACheckOfAPasswordKeepsNobodyOut: a connection can be closed for another one while its client
// waits for the answer to AUTH. That can take 30 s.
func TestACheckOfAPasswordKeepsNobodyOut(t *testing.T) {
	checking, checked := make(chan struct{}), make(chan struct{})
	s, listener := newServer(t, inMemory(), withUsers(t), func(c *Config) { c.Connections = tenant.NewQuota(2) })
	path := listener.Addr().String()
	s.login.compare = func(_, _ []byte) error {
		close(checking)
		<-checked
		return nil
	}
	go s.Serve()
	dial(t, path).send("AUTH", "shop", "shop")
	<-checking
	other := dial(t, path) // only one connection may be unauthenticated
	other.send("PING")
	other.expect(string("-" + errNoAuth))
	close(checked)
	s.Close()
}

// TestAStrangerHasToAuthenticateInTime: The deadline also applies to clients that send other
// commands. After authentication, a client may be idle.
func TestAStrangerHasToAuthenticateInTime(t *testing.T) {
	s, path := serve(t, withUsers(t), func(c *Config) { c.Timeout = 300 * time.Millisecond })
	defer s.Close()
	known := dial(t, path)
	known.send("AUTH", "shop", "shop")
	known.expect("+OK")
	const why = "-ERR no AUTH within 300ms (limits.message_timeout)\r\n"
	if said := dial(t, path).ends(); said != why {
		t.Errorf("who said nothing was told %q", said)
	}
	talker := dial(t, path)
	go func() {
		for {
			if _, err := io.WriteString(talker, "PING\r\n"); err != nil {
				return
			}
		}
	}()
	said := talker.ends()
	// A connection reset may cut off the end.
	if said = strings.ReplaceAll(said, "-"+string(errNoAuth)+"\r\n", ""); !strings.HasPrefix(why, said) {
		t.Errorf("who spoke all the time was told %q", said)
	}
	known.send("PING")
	known.expect("+PONG")
}

// written is a log that several goroutines may use.
type written struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (w *written) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.b.Write(p)
}

func (w *written) count(what string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Count(w.b.String(), what)
}

// TestWrongPasswordsEndAConnection: This also holds when many passwords are sent at once. The log
// lines are rate-limited.
func TestWrongPasswordsEndAConnection(t *testing.T) {
	log := &written{}
	s, path := serve(t, withUsers(t), func(c *Config) { c.Log = slog.New(slog.NewTextHandler(log, nil)) })
	defer s.Close()
	c := dial(t, path)
	for i := range maxWrong - 1 {
		c.send("HELLO", "2", "AUTH", "shop", string(rune('0'+i)))
		c.expect(string("-" + errWrongPass))
	}
	c.send("AUTH", "shop", "shop")
	c.expect("+OK")
	for range 3 {
		c = dial(t, path)
		c.send("AUTH", "shop", strings.Repeat("x", maxPassword+1)) // refused without a check
		io.WriteString(c, strings.Repeat(encode("AUTH", "shop", "wrong"), 50))
		if said := c.ends(); strings.Count(said, "\r\n") != maxWrong || strings.Count(said, string(errWrongPass)) != maxWrong {
			t.Errorf("told %q", said)
		}
		io.WriteString(dial(t, path), "POST / HTTP/1.1\r\n")
	}
	within(t, 10*time.Second, "it is not logged", func() bool { return log.count("it speaks HTTP") > 0 && log.count("password refused") > 0 })
	if n, m := log.count("password refused"), log.count("it speaks HTTP"); n != 1 || m != 1 {
		t.Errorf("logged %d and %d times", n, m)
	}
}
