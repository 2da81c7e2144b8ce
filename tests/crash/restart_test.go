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
	"github.com/coatcheck/coatcheck/tests/harness"
)

// BenchmarkRestart measures the time and the CPU time until the daemon serves again with a million
// sessions of 1 KiB. RESTART_SESSIONS sets another number. It also counts the requests
// that were answered "starting" meanwhile.
//
//	go test -run '^$' -bench Restart -benchtime 3x ./tests/crash
func BenchmarkRestart(b *testing.B) {
	sessions, err := strconv.Atoi(cmp.Or(os.Getenv("RESTART_SESSIONS"), "1000000"))
	harness.Must(b, err)
	d := place(b, "", "")
	d.seedSessions(sessions)
	starting, user, system := 0, time.Duration(0), time.Duration(0)
	for b.Loop() {
		starting += d.restart(int64(sessions))
		b.StopTimer()
		d.Kill()
		user += d.Ended().UserTime()
		system += d.Ended().SystemTime()
		b.StartTimer()
	}
	b.ReportMetric(float64(starting)/float64(b.N), "starting/op")
	b.ReportMetric(float64(user.Milliseconds())/float64(b.N), "user-ms/op")
	b.ReportMetric(float64(system.Milliseconds())/float64(b.N), "system-ms/op")
}

// TestADaemonThatReadsItsJournalAnswersThatItIsStarting: it answers so on its socket, and then
// serves the restored data.
func TestADaemonThatReadsItsJournalAnswersThatItIsStarting(t *testing.T) {
	t.Parallel()
	const sessions = 100_000 // enough to see the daemon while it reads them
	d := place(t, "", "")
	d.seedSessions(sessions)
	if d.restart(sessions) == 0 {
		t.Error("the daemon did not answer that it is starting")
	}
}

// restart starts the daemon and waits until it serves so many sessions. It returns how many
// requests were answered "starting".
func (d *daemon) restart(sessions int64) (starting int) {
	d.t.Helper()
	d.Launch()
	d.await(func() error {
		err := d.serves()
		if isStarting(err) {
			starting++
		}
		return err
	})
	if n := number(harness.Field(d.t, d.Ask("server.status"), "sessions")); n != sessions {
		d.t.Fatalf("%v sessions came back", n)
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
		harness.Must(d.t, conn.SetDeadline(time.Now().Add(harness.Patience)))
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
