package overload

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/harness"
)

// small has the settings for a host with little memory.
const small = "memory.limit = '64MiB'\nlimits.input_buffer = '64MiB'\nlimits.output_buffer = '128MiB'\nresp = 'unix:DIR/resp'\n"

// most is the largest memory of a daemon with these settings, by the rule in docs/guides/operations.md.
const most = 64<<20*4/3 + 2*(64+128)<<20 + 150<<20

// startSmall starts a daemon with small settings. The daemon ends if it asks the kernel for much
// more memory than it may have.
func startSmall(t *testing.T, more string) *harness.Daemon {
	d := harness.StartDaemon(t, small+more)
	d.LimitMemory(most + most/2)
	t.Cleanup(func() {
		t.Logf("it had %d MiB at most", d.Peak()>>20)
		if peak := d.Peak(); peak > most {
			t.Errorf("the daemon had %d MiB, more than %d", peak>>20, most>>20)
		}
	})
	return d
}

// answer reads an answer. It returns the answer's length or its error.
func answer(r *bufio.Reader) (int, error) {
	var head [client.HeaderSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, err
	}
	n := int(binary.BigEndian.Uint32(head[:]))
	if n > 1<<20 {
		return r.Discard(n)
	}
	frame := make([]byte, n)
	if _, err := io.ReadFull(r, frame); err != nil {
		return 0, err
	}
	_, _, err := client.DecodeResponse(frame)
	return n, err
}

// reply reads a reply of the Redis protocol that is a list of strings. It returns their total
// length.
func reply(r *bufio.Reader) (size int, err error) {
	line, err := r.ReadString('\n')
	var elements int
	if _, scanned := fmt.Sscanf(line, "*%d", &elements); err != nil || scanned != nil {
		return 0, fmt.Errorf("%q, %w", line, err)
	}
	for range elements {
		var n int
		if _, err := fmt.Fscanf(r, "$%d\r\n", &n); err != nil {
			return size, err
		}
		if _, err := r.Discard(n + 2); err != nil {
			return size, err
		}
		size += n
	}
	return size, nil
}

// TestLargeAnswersWaitForMemory: many clients ask for a value or session of 15 MiB at once. Each
// gets it, or an error with the reason. Visitors with small sessions are not affected.
func TestLargeAnswersWaitForMemory(t *testing.T) {
	const size = 15 << 20
	greeted := func(r *bufio.Reader) (int, error) {
		if _, err := answer(r); err != nil {
			return 0, err
		}
		return answer(r)
	}
	for name, c := range map[string]struct {
		socket string
		n      int
		ask    string
		read   func(*bufio.Reader) (int, error)
		size   int
	}{
		"MGET":         {"resp", 40, harness.Command("MGET", "z", "z", "z", "z"), reply, 4 * size},
		"kv.get":       {"s", 80, string(hello()) + string(request("kv.get", "key", "z")), greeted, size},
		"kv.mget":      {"s", 80, string(hello()) + string(request("kv.mget", "keys", []string{"z"})), greeted, size},
		"session.open": {"s", 80, string(hello()) + string(request("session.open", "id", "z")), greeted, size},
	} {
		t.Run(name, func(t *testing.T) {
			d := startSmall(t, "")
			w := d.Dial("s")
			w.Ask("kv.set", "key", "z", "value", make([]byte, size))
			fence := harness.Field(t, w.Ask("session.open", "id", "z", "token", "t"), "fence")
			w.Ask("session.commit", "id", "z", "token", "t", "fence", fence, "data", make([]byte, size), "ttl_ms", 600_000, "release", true)

			var reading sync.WaitGroup
			var mu sync.Mutex
			whole, refused := 0, 0
			connect(t, d, c.socket, c.n, func(nc net.Conn) error {
				nc.SetDeadline(time.Now().Add(2 * harness.Patience))
				reading.Go(func() {
					n, err := c.read(bufio.NewReaderSize(nc, 1<<20))
					mu.Lock()
					defer mu.Unlock()
					switch {
					case err == nil && n >= c.size:
						whole++
					case err != nil && strings.Contains(err.Error(), "limits.output_buffer"):
						refused++
					default:
						t.Errorf("an answer of %d bytes, %v", n, err)
					}
				})
				_, err := io.WriteString(nc, c.ask)
				return err
			})
			answered, done := context.WithCancel(t.Context())
			go func() {
				reading.Wait()
				done()
			}()
			visits := 0
			for visitor := d.Dial("s"); answered.Err() == nil; {
				visits += len(cycles(visitor, 10*time.Millisecond))
			}
			t.Logf("%d answers, %d refused, %d visits meanwhile", whole, refused, visits)
			if whole == 0 {
				t.Error("there was no answer")
			}
		})
	}
}

// TestShortKeysTakeLittleMemory: while it runs, a command with many keys of one byte takes a
// hundred times its size. Many such commands take turns.
func TestShortKeysTakeLittleMemory(t *testing.T) {
	const n, keys = 60, 20_000
	many := func(command string) string {
		return harness.Command(append([]string{command}, strings.Split(strings.Repeat("k", keys), "")...)...)
	}
	for name, c := range map[string]struct{ ask, want string }{
		"MGET": {many("MGET"), fmt.Sprintf("*%d\r\n", keys)},
		"DEL":  {many("DEL"), ":0\r\n"},
		"EXEC": {
			harness.Command("MULTI") + strings.Repeat(harness.Command("GET", "k"), keys) + harness.Command("EXEC"),
			"+OK\r\n" + strings.Repeat("+QUEUED\r\n", keys) + fmt.Sprintf("*%d\r\n", keys),
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := startSmall(t, "")
			var reading sync.WaitGroup
			var whole atomic.Int32
			connect(t, d, "resp", n, func(nc net.Conn) error {
				nc.SetDeadline(time.Now().Add(2 * harness.Patience))
				reading.Go(func() {
					got := make([]byte, len(c.want))
					k, _ := io.ReadFull(nc, got)
					if string(got) == c.want {
						whole.Add(1)
						return
					}
					rest, err := bufio.NewReader(nc).ReadString('\n')
					if said := string(got[:k]) + rest; !strings.Contains(said, "limits.") {
						t.Errorf("the reply ends with %q, %v", said[max(0, len(said)-100):], err)
					}
				})
				io.WriteString(nc, c.ask) // an error means that the daemon closed the connection
				return nil
			})
			reading.Wait()
			t.Logf("%d of %d were served", whole.Load(), n)
			if whole.Load() == 0 {
				t.Error("none was served")
			}
		})
	}
}

// TestAdminClientsThatDoNotRead: sixty clients ask for a list of 50,000 sessions and read nothing.
// The daemon closes their connections, and other clients get their pages meanwhile.
func TestAdminClientsThatDoNotRead(t *testing.T) {
	d := startSmall(t, "")
	const sessions, clients = 50_000, 60
	fill(t, d, sessions, func(i int) []byte {
		return request("session.commit", "id", fmt.Sprint("id", i), "fence", 0, "data", "x", "ttl_ms", 600_000)
	})
	connect(t, d, "admin", clients, func(nc net.Conn) error {
		_, err := io.WriteString(nc, "GET /v1/sessions?limit=100000 HTTP/1.1\r\nHost: admin\r\n\r\n")
		return err
	})
	d.Page("/healthz")
	if n := d.Metric("coatcheck_sessions"); n != sessions {
		t.Errorf("there are %v sessions", n)
	}
	harness.Eventually(t, harness.Patience, "the list can be read again", func() (bool, string) {
		nc, err := net.Dial("unix", d.Path("admin"))
		harness.Must(t, err)
		defer nc.Close()
		io.WriteString(nc, "GET /v1/sessions?limit=1 HTTP/1.0\r\n\r\n")
		page, _ := io.ReadAll(nc)
		return strings.Contains(string(page), `"locked":false`), string(page)
	})
}
