package crash

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"io"
	"net"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// BenchmarkRestart measures the wall and CPU time to recover a million sessions of 1 KiB, or
// RESTART_SESSIONS if set. It also counts the requests rejected during recovery.
//
//	go test -run '^$' -bench Restart -benchtime 3x ./tests/node/crash
func BenchmarkRestart(b *testing.B) {
	sessions, err := strconv.Atoi(cmp.Or(os.Getenv("RESTART_SESSIONS"), "1000000"))
	harness.Must(b, err)
	d := newDaemon(b, "", "")
	d.seedSessions(sessions)
	starting, user, system := 0, time.Duration(0), time.Duration(0)
	for b.Loop() {
		starting += d.restart(int64(sessions))
		b.StopTimer()
		d.Kill()
		user += d.ExitState().UserTime()
		system += d.ExitState().SystemTime()
		b.StartTimer()
	}
	b.ReportMetric(float64(starting)/float64(b.N), "starting/op")
	b.ReportMetric(float64(user.Milliseconds())/float64(b.N), "user-ms/op")
	b.ReportMetric(float64(system.Milliseconds())/float64(b.N), "system-ms/op")
}

func TestRecovery_ReportsStartingUntilReady(t *testing.T) {
	harness.SkipAgentRun(t, "an agent has no journal to recover")
	check.Slow(t)
	t.Parallel()
	const sessions = 100_000 // makes recovery long enough to observe
	d := newDaemon(t, "", "")
	d.seedSessions(sessions)
	if d.restart(sessions) == 0 {
		t.Error("no request was rejected during recovery")
	}
}

// restart starts the daemon, waits for recovery and checks the session count. It returns the number
// of requests rejected during recovery.
func (d *daemon) restart(sessions int64) (starting int) {
	d.t.Helper()
	d.Launch()
	d.await(func() error {
		err := d.probe()
		if isStarting(err) {
			starting++
		}
		return err
	})
	if n := toInt64(harness.Field(d.t, d.MustCall("server.status"), "sessions")); n != sessions {
		d.t.Fatalf("recovered %d sessions, want %d", n, sessions)
	}
	return starting
}

// seedSessions runs the daemon just long enough to store count sessions of 1 KiB each.
func (d *daemon) seedSessions(count int) {
	d.t.Helper()
	d.Start()
	conn, err := net.Dial("unix", d.Socket())
	harness.Must(d.t, err)
	defer conn.Close()
	responses := bufio.NewReader(conn)
	pipeline := func(requests []byte, n int) {
		harness.Must(d.t, conn.SetDeadline(time.Now().Add(harness.Timeout)))
		_, err := conn.Write(requests)
		harness.Must(d.t, err)
		for range n {
			harness.Must(d.t, readResponse(responses))
		}
	}
	pipeline(client.AppendRequest(nil, 1, "hello", client.NewParams("version", client.ProtocolVersion)), 1)

	const batchSize = 100
	data := make([]byte, 1<<10)
	rand.Read(data)
	for stored := 0; stored < count; stored += batchSize {
		var requests []byte
		n := min(batchSize, count-stored)
		for i := range n {
			params := client.NewParams("id", rand.Text(), "data", data, "ttl_ms", 86_400_000+stored+i)
			requests = client.AppendRequest(requests, 2, "session.commit", params)
		}
		pipeline(requests, n)
	}
	if code, _ := d.Stop(); code != 0 {
		d.t.Fatalf("daemon exited with status %d", code)
	}
}

// readResponse reads one response and returns its error, if any.
func readResponse(r io.Reader) error {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return err
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(r, frame); err != nil {
		return err
	}
	_, _, err := client.DecodeResponse(frame)
	return err
}
