package harness

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// StartRedis starts a redis-server and returns the path of its socket. options are added to its
// command line.
func StartRedis(t testing.TB, options ...string) string {
	t.Helper()
	dir := NewDir(t)
	socket := filepath.Join(dir, "redis.sock")
	cmd := exec.Command(check.RequireProgram(t, "redis-server"), "--port", "0",
		"--unixsocket", socket, "--save", "", "--appendonly", "no", "--dir", dir)
	cmd.Args = append(cmd.Args, options...)
	p := StartProcess(t, filepath.Join(dir, "redis.log"), cmd)
	AwaitRedis(t, p, socket)
	return socket
}

// AwaitRedis waits until the redis-server p accepts connections on its socket.
func AwaitRedis(t testing.TB, p *Process, socket string) {
	t.Helper()
	Eventually(t, Timeout, "redis-server accepts connections", func() (bool, string) {
		c, err := net.Dial("unix", socket)
		if err != nil {
			return false, p.Tail()
		}
		return c.Close() == nil, ""
	})
}

// StartLRURedis starts a redis-server with allkeys-lru that php-fpm workers can use. It has limit bytes
// for data, on top of what it uses when it is empty.
func StartLRURedis(t testing.TB, limit int) string {
	t.Helper()
	socket := StartRedis(t, "--unixsocketperm", "777", "--maxmemory-policy", "allkeys-lru")
	redis := DialRedis(t, socket)
	used, err := strconv.Atoi(regexp.MustCompile(`used_memory:(\d+)`).FindStringSubmatch(redis.Do("INFO", "memory").Text)[1])
	Must(t, err)
	if reply := redis.Do("CONFIG", "SET", "maxmemory", strconv.Itoa(used+limit)); reply.Text != "OK" {
		t.Fatalf("set the memory limit of Redis: %v", reply)
	}
	return socket
}

// StartRedisCluster starts two primaries, and returns the TCP address of the first and the sockets of both.
func StartRedisCluster(t testing.TB) (seed string, sockets []string) {
	t.Helper()
	const port, slotsPerNode = "7379", 8192
	network := ReserveSubnet(t) + "."
	for n := range 2 {
		host := fmt.Sprint(network, n+1)
		socket := StartRedis(t, "--cluster-enabled", "yes", "--bind", host, "--port", port, "--cluster-announce-ip", host)
		node := DialRedis(t, socket)
		node.Do("CLUSTER", "ADDSLOTSRANGE", fmt.Sprint(n*slotsPerNode), fmt.Sprint((n+1)*slotsPerNode-1))
		node.Do("CLUSTER", "MEET", network+"1", port)
		sockets = append(sockets, socket)
	}
	for _, socket := range sockets {
		node := DialRedis(t, socket)
		Eventually(t, Timeout, "the Redis Cluster has formed", func() (bool, string) {
			info := node.Do("CLUSTER", "INFO").Text
			return strings.Contains(info, "cluster_state:ok"), info
		})
	}
	return network + "1:" + port, sockets
}

// RedisSessionIni is like [Daemon.SessionIni] for phpredis and the server at socket.
func RedisSessionIni(socket string) []string {
	return []string{
		"extension=igbinary", "extension=redis", "session.save_handler=redis",
		`session.save_path="unix://` + socket + `?persistent=1"`, "auto_prepend_file=" + filepath.Join(Scripts, "prepend.php"),
		"output_buffering=On", "display_errors=On", "html_errors=Off",
	}
}

// Redis is a minimal RESP client that preserves the wire types of replies.
type Redis struct {
	net.Conn
	T testing.TB // I/O errors fail this test
	r *bufio.Reader
}

// DialRedis connects to a RESP server. The connection is closed during test cleanup.
func DialRedis(t testing.TB, socket string) *Redis {
	t.Helper()
	nc, err := net.Dial("unix", socket)
	Must(t, err)
	t.Cleanup(func() { nc.Close() })
	return &Redis{nc, t, bufio.NewReader(nc)}
}

// Redis connects to the daemon's RESP endpoint at DIR/resp.
func (d *Daemon) Redis() *Redis {
	d.t.Helper()
	return DialRedis(d.t, d.Path("resp"))
}

// Command encodes a command as a RESP array of bulk strings.
func Command(args ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, arg := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(arg), arg)
	}
	return b.String()
}

// Send writes raw bytes to the connection.
func (c *Redis) Send(bytes string) {
	c.T.Helper()
	c.SetDeadline(time.Now().Add(Timeout))
	if _, err := io.WriteString(c, bytes); err != nil {
		c.T.Fatalf("send: %v", err)
	}
}

// Do sends a command and returns its reply.
func (c *Redis) Do(args ...string) Reply {
	c.T.Helper()
	c.Send(Command(args...))
	return c.Reply()
}

// DoString sends a command and returns its reply as text.
func (c *Redis) DoString(args ...string) string {
	c.T.Helper()
	return c.Do(args...).String()
}

// ReadUntilClosed reads until the server closes the connection.
func (c *Redis) ReadUntilClosed() string {
	c.T.Helper()
	c.SetReadDeadline(time.Now().Add(Timeout))
	data, err := io.ReadAll(c.r)
	if err != nil && !errors.Is(err, syscall.ECONNRESET) {
		c.T.Fatalf("connection was not closed: %v, after reading %.200q", err, data)
	}
	return string(data)
}

// Reply reads the next reply, failing the test on error.
func (c *Redis) Reply() Reply {
	c.T.Helper()
	r, err := c.TryReply()
	if err != nil {
		c.T.Fatalf("read a reply: %v", err)
	}
	return r
}

// Reply is a decoded RESP reply. Kind is its type prefix on the wire.
type Reply struct {
	Kind     byte
	Text     string
	Null     bool
	Elements []Reply
}

// String returns a canonical form, in which equivalent replies compare equal.
func (r Reply) String() string {
	switch {
	case r.Null:
		return string(r.Kind) + "null"
	case strings.IndexByte("*%~", r.Kind) >= 0:
		parts := make([]string, len(r.Elements))
		for i, e := range r.Elements {
			parts[i] = e.String()
		}
		return fmt.Sprintf("%c[%s]", r.Kind, strings.Join(parts, " "))
	case r.Kind == '$':
		return strconv.Quote(r.Text)
	}
	return string(r.Kind) + r.Text
}

// TryReply is like Reply, but returns the error.
func (c *Redis) TryReply() (Reply, error) {
	line, err := c.r.ReadString('\n')
	if err != nil {
		return Reply{}, err
	}
	line = strings.TrimSuffix(line, "\r\n")
	r := Reply{Kind: line[0], Text: line[1:]}
	switch r.Kind {
	case '+', '-', ':', ',', '#':
		return r, nil
	case '_':
		r.Null = true
		return r, nil
	}
	n, err := strconv.Atoi(r.Text)
	if err != nil {
		return r, fmt.Errorf("reply %q: %w", line, err)
	}
	switch {
	case n < 0:
		r.Null = true
		return r, nil
	case r.Kind == '$' || r.Kind == '=':
		body := make([]byte, n+2)
		if _, err := io.ReadFull(c.r, body); err != nil {
			return r, err
		}
		r.Text = string(body[:n])
		return r, nil
	case r.Kind == '%':
		n *= 2
	}
	for range n {
		e, err := c.TryReply()
		if err != nil {
			return r, err
		}
		r.Elements = append(r.Elements, e)
	}
	return r, nil
}
