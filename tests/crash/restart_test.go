package crash

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tests/harness"
)

// BenchmarkRestart measures the time and the CPU time until the daemon serves again with a million
// sessions of 1 KiB. RESTART_SESSIONS sets another number. Half of the sessions are in a snapshot
// and half in segments. It also counts the requests that were answered "starting" meanwhile.
//
//	go test -run '^$' -bench Restart -benchtime 3x ./tests/crash
func BenchmarkRestart(b *testing.B) {
	sessions, err := strconv.Atoi(cmp.Or(os.Getenv("RESTART_SESSIONS"), "1000000"))
	harness.Must(b, err)
	d := place(b, "", "")
	keepSessions(b, d.data, sessions)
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
	keepSessions(t, d.data, sessions)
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

// keepSessions makes a data directory with so many sessions.
func keepSessions(b testing.TB, dir string, sessions int) {
	b.Helper()
	s := store.New(store.Limits{})
	j := journal.New(journal.Config{
		Dir: dir, Values: true, Fsync: journal.Never, Grow: 1 << 40,
		Log: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}, s)
	harness.Must(b, j.Open())
	data := make([]byte, 1<<10)
	rand.Read(data)
	now := time.Now().UnixMilli()
	var id [16]byte
	for i := range sessions {
		rand.Read(id[:])
		copy(data, fmt.Sprint(i))
		s.Apply(&store.Command{
			Op: store.OpSessionCommit, Now: now, Space: store.Space{Tenant: "default"},
			Key: []byte(hex.EncodeToString(id[:])), Value: data, TTL: 86_400_000 + int64(i),
		})
		if i%1000 == 999 {
			harness.Must(b, j.Commit())
		}
		if i == sessions/2 {
			harness.Must(b, j.Snapshot())
		}
	}
	harness.Must(b, j.Close())
}
