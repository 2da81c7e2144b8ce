package overload

import (
	"bufio"
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// The clients share the sessions' tenant, and reconnect whenever they are disconnected.
func TestPipeline_ClientsThatNeverReadDoNotDelaySessions(t *testing.T) {
	check.Slow(t)
	const clients, quota, socketBuffers = 20, 64 << 20, 4 << 20
	d := startLowMemoryDaemon(t, "")
	d.Redis().Do("SET", "k", strings.Repeat("v", 2048))
	visitor := d.Dial("s")
	baseline := measureMedianCycle(t, d, visitor)

	commands := []byte(strings.Repeat(harness.Command("GET", "k"), 1_000))
	var senders sync.WaitGroup
	defer senders.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range clients {
		senders.Go(func() {
			for ctx.Err() == nil {
				sent, err := sendUntilDisconnected(d.Path("resp"), commands)
				if err != nil || sent > quota/2+socketBuffers {
					t.Errorf("the daemon accepted %d bytes with a quota of %d: %v", sent, quota, err)
					return
				}
			}
		})
	}
	d.AwaitLog("connection closed: input buffer limit reached")
	latency := measureMedianCycle(t, d, visitor)
	t.Logf("a session cycle takes %v, and %v without the clients", latency, baseline)
	if limit := max(maxSlowdown*baseline, minLatencyLimit); latency > limit {
		t.Errorf("a session cycle takes more than %v", limit)
	}
	// Unlike a small session, this one needs input quota.
	visitor.MustCall("session.commit", "id", "large", "data", make([]byte, 4<<20), "ttl_ms", 600_000)
}

// sendUntilDisconnected repeats commands on a new connection, and returns the number of bytes sent.
func sendUntilDisconnected(socket string, commands []byte) (sent int, err error) {
	nc, err := net.Dial("unix", socket)
	if err != nil {
		return 0, err
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(harness.Timeout))
	for {
		n, err := nc.Write(commands)
		sent += n
		if errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
			return sent, nil
		}
		if err != nil {
			return sent, err
		}
	}
}

func TestMemory_FollowsTheSizingRuleWithMaxArguments(t *testing.T) {
	check.Slow(t)
	const clients, maxArguments = 20, 262_144
	args := make([]string, maxArguments)
	for i := range args {
		args[i] = strconv.Itoa(i)
	}
	for _, name := range []string{"DEL", "HSET", "HMGET"} {
		t.Run(name, func(t *testing.T) {
			args[0] = name
			command := []byte(harness.Command(args...))
			d := startLowMemoryDaemon(t, "")
			var senders sync.WaitGroup
			connect(t, d, "resp", clients, func(nc net.Conn) error {
				nc.SetDeadline(time.Now().Add(2 * harness.Timeout))
				senders.Go(func() {
					nc.Write(command) // an error means that the daemon closed the connection
					reply, err := bufio.NewReader(nc).ReadString('\n')
					if err != nil || strings.Contains(reply, "redis.max_arguments") {
						t.Errorf("unexpected reply %q, %v", reply, err)
					}
					nc.Close()
				})
				return nil
			})
			senders.Wait()
		})
	}
}
