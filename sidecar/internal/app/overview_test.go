package app

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// overviewOf asks for the data of the status page, as `coatcheck top` does.
func overviewOf(t *testing.T, a *App) (o admin.Overview) {
	t.Helper()
	text := ask(t, dial(t, a.cfg), "server.overview")
	if err := json.Unmarshal([]byte(text.(string)), &o); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return o
}

func TestTheOverviewShowsWhoHoldsAndWhoWaits(t *testing.T) {
	cfg := settings(t.TempDir())
	a := start(t, cfg)
	holder, waiter := dial(t, cfg), dial(t, cfg)
	for i := range 2 * admin.MaxLocks { // older ones, for which nobody waits
		ask(t, holder, "lock.acquire", "name", fmt.Sprint("old", i), "token", "t")
	}
	ask(t, holder, "kv.set", "key", "k", "value", "v", "bucket", "pages")
	ask(t, holder, "session.commit", "id", "abcdefSECRET", "data", "x", "ttl_ms", 60_000)
	ask(t, holder, "session.open", "id", "abcdefSECRET", "token", "t", "script", "/srv/cart.php")
	done := make(chan error)
	go func() {
		_, err := waiter.Call(t.Context(), "session.open", wire.Pairs{
			{Key: "id", Value: "abcdefSECRET"}, {Key: "token", Value: "u"}, {Key: "wait_ms", Value: 60_000}, {Key: "script", Value: "/srv/pay.php"},
		})
		done <- err
	}()
	until(t, "the second client waits", func() bool { return a.locker.Waiting() == 1 })
	o := overviewOf(t, a)
	if len(o.Locks) != admin.MaxLocks || o.LocksHeld != 2*admin.MaxLocks+1 || o.Locks[0].Name != string(command.HandleOf("abcdefSECRET")) || o.Locks[0].Holder.Script != "/srv/cart.php" || o.Locks[0].Waiting != 1 ||
		len(o.Locks[0].Waiters) != 1 || o.Locks[0].Waiters[0].Script != "/srv/pay.php" || o.Waiting != 1 || o.Sessions != 1 {
		t.Errorf("%+v", o)
	}
	uses := map[string]admin.Usage{}
	for _, u := range o.Tenants[0].Usage {
		uses[u.Name] = u
	}
	if uses["Bucket pages"].Entries != 1 || uses["Bucket pages"].Bytes == 0 || uses["Sessions and locks"].Bytes == 0 || len(o.Problems) != 0 {
		t.Errorf("memory %+v, problems %v", o.Tenants, o.Problems)
	}
	code, body := page(t, cfg, "/")
	if code != 200 || !strings.Contains(body, "/pay") || strings.Contains(body, "SECRET") {
		t.Errorf("the page: %d %s", code, body)
	}
	ask(t, holder, "session.release", "id", "abcdefSECRET", "token", "t")
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestReadinessSaysThatMemoryIsFullOfSessions(t *testing.T) {
	cfg := settings(t.TempDir())
	cfg.Memory.Limit = 1 << 20
	a := start(t, cfg)
	c := dial(t, cfg)
	value := strings.Repeat("x", 10_000)
	for i := range 200 { // a full cache is no problem
		ask(t, c, "kv.set", "key", fmt.Sprint("k", i), "value", fmt.Sprint(i, value))
	}
	if err := a.ready(); err != nil {
		t.Errorf("with a full cache: %v", err)
	}
	var refused error
	for i := 0; refused == nil && i < 200; i++ {
		_, refused = c.Call(t.Context(), "session.commit", wire.Pairs{
			{Key: "id", Value: fmt.Sprint("id", i)}, {Key: "data", Value: value}, {Key: "ttl_ms", Value: 60_000},
		})
	}
	for i := 0; a.ready() == nil && i < 1000; i++ { // small ones still fit
		c.Call(t.Context(), "session.commit", wire.Pairs{
			{Key: "id", Value: fmt.Sprint("small", i)}, {Key: "data", Value: "x"}, {Key: "ttl_ms", Value: 60_000},
		})
	}
	if code, body := page(t, cfg, "/readyz"); refused == nil || code != 503 || !strings.Contains(body, "new sessions are refused (memory.limit)") {
		t.Errorf("%d %s, %v", code, body, refused)
	}
	if o := overviewOf(t, a); len(o.Problems) != 1 {
		t.Errorf("the overview says %q", o.Problems)
	}
}

func TestTheHistoryHasRatesAndAverages(t *testing.T) {
	var h history
	now := time.Now()
	h.add(now, 5, totals{requests: 1000})
	if len(h.samples()) != 0 {
		t.Error("the first sample has no interval")
	}
	for i := range admin.HistorySize + 10 {
		now = now.Add(admin.HistoryInterval)
		h.add(now, i, totals{requests: 1000 + int64(i+1)*150, waits: locks.Times{Seconds: float64(i+1) * .5, Number: uint64(i+1) * 2}})
	}
	all := h.samples()
	last := all[len(all)-1]
	if len(all) != admin.HistorySize || last != (admin.Sample{Sessions: admin.HistorySize + 9, Requests: 10, WaitedMS: 250}) {
		t.Errorf("%d samples, the last is %+v", len(all), last)
	}
}
