package app

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestRepair_SalvagesSingleServer(t *testing.T) {
	tc := newTestCluster(t)
	tc.startServers(1)
	tc.bootstrap(1)
	ended := command.ForKey(clockTestKey.Keyspace, []byte("logged out"))
	mustExecute(t, tc.apps[0], &command.SessionCommit{Header: ended, Value: []byte("data"), TTLMillis: testLifetime.Milliseconds()})
	mustExecute(t, tc.apps[0], &command.SessionDestroy{Header: ended})
	createSessionAndLock(t, tc.apps[0])
	tc.stopServers(1)

	segment := filepath.Join(tc.cfgs[0].Data, "journal-0000000000000001")
	b, err := os.ReadFile(segment)
	check.Must(t, err)
	clear(b[bytes.LastIndex(b, ended.Key):][:len(ended.Key)])
	check.Must(t, os.WriteFile(segment, b, 0o600))
	report, err := journal.Repair(tc.cfgs[0].Data, journal.RepairOptions{Unwrap: replica.UnwrapRecord, MaxLease: time.Hour})
	if err != nil || !report.WasCluster || !report.GrantsSuspended || report.StaleSessions != 1 {
		t.Fatalf("Repair() = %+v, %v", report, err)
	}
	tc.startServers(1)
	tc.bootstrap(1)
	assertSessionAndLock(t, tc.apps[0])
	if mustExecute(t, tc.apps[0], &command.SessionExists{Header: ended}).Found {
		t.Error("the destroyed session was revived")
	}
	other := acquireCommand("first")
	other.Key = []byte("other")
	if mustExecute(t, tc.apps[0], other).Status != command.Busy {
		t.Error("grants are not suspended")
	}
}
