package journal

import (
	"bytes"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// BenchmarkSessionCycle opens a session, writes 1 KiB and releases it, with a journal commit before
// each response. cpu-ns/op is less sensitive to other load than wall time.
func BenchmarkSessionCycle(b *testing.B) {
	s, j := mustOpen(b, Config{Dir: b.TempDir(), Fsync: Never})
	header := command.Header{Now: now, Keyspace: command.Keyspace{Tenant: "default"}, Key: []byte("0123456789abcdef")}
	open := &command.SessionOpen{
		Header: header,
		Claim: command.Claim{
			Token:  []byte("0123456789abcdef0123456789abcdef"),
			Lease:  30 * time.Second,
			Client: &command.ClientInfo{PID: 1234, SAPI: "fpm-fcgi", Route: "/index.php"},
		},
	}
	commit := &command.SessionCommit{
		Header:    header,
		Guard:     command.Guard{Token: open.Token},
		Value:     bytes.Repeat([]byte("x"), 1<<10),
		TTLMillis: 1_440_000,
		Release:   true,
	}
	b.ReportAllocs()
	before := cpuNanoseconds(b)
	for b.Loop() {
		s.Apply(open)
		check.Must(b, j.Commit())
		commit.FencingToken = open.Response.FencingToken
		commit.Value[0]++ // unchanged data would not be recorded
		s.Apply(commit)
		check.Must(b, j.Commit())
		if !commit.Response.Released {
			b.Fatal("commit did not release the lock")
		}
	}
	b.ReportMetric(float64(cpuNanoseconds(b)-before)/float64(b.N), "cpu-ns/op")
	check.Must(b, j.Close())
}
