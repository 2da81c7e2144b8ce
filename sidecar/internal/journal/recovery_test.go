package journal

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const replayLimit = 64 << 10

// openWithLimit opens a journal whose store is limited to replayLimit, a minute after now.
func openWithLimit(t *testing.T, cfg Config) (*store.Store, *Journal) {
	t.Helper()
	cfg.Log = slog.New(slog.DiscardHandler)
	cfg.Clock = func() int64 { return now + 60_000 }
	s := store.New(store.Limits{Total: replayLimit, Eviction: store.AllKeysLRU})
	j := New(cfg, s)
	check.Must(t, j.Open())
	if size := s.Size(); size > replayLimit*5/4 {
		t.Errorf("the store has %d bytes after replay, with a limit of %d", size, replayLimit)
	}
	return s, j
}

func TestOpen_DropsExpiredSessionsAboveTheLimit(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true}
	s, j := mustOpen(t, cfg)
	user := command.Header{Now: now, Key: []byte("user")}
	s.Apply(&command.SessionCommit{Header: user, Value: []byte("cart"), TTLMillis: 1000})
	for i := range 4000 {
		s.Apply(&command.SessionCommit{Header: command.Header{Now: now, Key: fmt.Append(nil, i)}, TTLMillis: 1000})
		if i == 2000 {
			check.Must(t, j.Snapshot())
		}
	}
	s.Apply(&command.SessionCommit{Header: user, Touch: true, TTLMillis: 120_000})
	check.Must(t, j.Close())

	s, j = openWithLimit(t, cfg)
	defer crash(j)
	user.Now += 60_000
	open := &command.SessionOpen{Header: user}
	if s.Apply(open); string(open.Response.Value) != "cart" {
		t.Errorf("the extended session holds %q, want %q", open.Response.Value, "cart")
	}
}

// Deleting an evicted value writes no record, so the value would come back stale.
func TestOpen_ValuesEvictedDuringReplayStayEvicted(t *testing.T) {
	const values = 2000
	cfg := Config{Dir: t.TempDir(), PersistValues: true}
	s, j := mustOpen(t, cfg)
	for i := range values {
		s.Apply(setCommand(fmt.Sprint(i), "cached"))
	}
	check.Must(t, j.Close())

	s, j = openWithLimit(t, cfg)
	defer crash(j)
	var recovered []string
	for i := range values {
		recovered = append(recovered, fmt.Sprint(i), get(s, fmt.Sprint(i)))
	}
	if !slices.Contains(recovered, "cached") {
		t.Error("replay evicted every value")
	}
	assertRecovered(t, Config{Dir: copyDir(t, cfg.Dir)}, recovered...)
}
