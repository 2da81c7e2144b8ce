package locks

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/tests/check"
)

// seen is the result of a watch, and the time when it ended.
type seen struct {
	r       commandtest.Reply[command.VersionResponse]
	changed bool
	err     error
	at      time.Duration
}

// watchOnce watches a key, and calls done at once.
func watchOnce(ctx context.Context, c *Client, key string, known uint64, timeout time.Duration) (r commandtest.Reply[command.VersionResponse], changed bool, err error) {
	cmd := versionOf(key)
	result, done, err := c.Watch(ctx, cmd, known, timeout)
	r.Result = result
	r.Response = cmd.Response
	if done != nil {
		done()
	}
	return r, done != nil, err
}

func versionOf(key string) *command.GetVersion {
	return &command.GetVersion{Header: command.ForKey(space, []byte(key))}
}

// version returns the current version of the key.
func (h *fixture) version(key string) uint64 {
	h.t.Helper()
	cmd := versionOf(key)
	_, err := h.local.Do(h.ctx, cmd)
	if err != nil {
		h.t.Fatal(err)
	}
	return cmd.Response.Version
}

// watch watches a key from its current version on, in its own goroutine. It returns when the watch
// has begun.
func (h *fixture) watch(c *Client, key string, timeout time.Duration) <-chan seen {
	done := make(chan seen, 1)
	known := h.version(key)
	go func() {
		r, changed, err := watchOnce(h.ctx, c, key, known, timeout)
		done <- seen{r, changed, err, h.now()}
	}()
	synctest.Wait()
	return done
}

// set sets a key through the locker, as clients do.
func (h *fixture) set(c *Client, key, value string, ttl int64) {
	h.t.Helper()
	cmd := &command.Set{
		Header: command.ForKey(space, []byte(key)),
		Expiry: command.Expiry{TTLMillis: ttl},
		Value:  []byte(value),
	}
	if r, err := c.Do(h.ctx, cmd); err != nil || !r.Applied {
		h.t.Fatalf("set: %+v, %v", r, err)
	}
}

// TestWatchesOfAClientLookOneAfterTheOther: Only one watch of a client reads its key at a time, so
// that there are not many results in memory. While one does, the others can still end for other
// reasons.
func TestWatchesOfAClientLookOneAfterTheOther(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		other, known := h.client(), h.version("k")
		ended := make(chan func(), 6) // the done functions of the watches; nil: the time was up
		begin := func(timeout time.Duration) {
			go func() {
				_, done, _ := c.Watch(h.ctx, versionOf("k"), known, timeout)
				ended <- done
			}()
			synctest.Wait()
		}
		oneEnds := func() (done func()) {
			t.Helper()
			synctest.Wait()
			if len(ended) != 1 {
				t.Fatalf("%d watches have ended, want one", len(ended))
			}
			return <-ended
		}
		for range 5 {
			begin(time.Minute)
		}
		h.set(other, "k", "v", 0)
		done := oneEnds()
		if r, changed, err := watchOnce(h.ctx, other, "k", known, time.Minute); err != nil || !changed || string(r.Response.Value) != "v" {
			t.Errorf("another client's: %+v, %v", r, err)
		}
		begin(time.Second)
		time.Sleep(time.Second)
		if oneEnds() != nil {
			t.Error("a watch looked during the turn of another one")
		}
		done()
		if oneEnds() == nil {
			t.Error("no watch looked after the first turn")
		}
	})
}

func TestWatchWakes(t *testing.T) {
	for what, w := range map[string]struct {
		do    command.Command // on the key "k"
		value string          // the value after the command; "": missing
		at    time.Duration
	}{
		"a write":               {&command.Set{Value: []byte("1")}, "1", 0},
		"an increment":          {&command.Incr{Delta: 4}, "9", 0},
		"an append":             {&command.Append{Value: []byte("1"), MaxLength: 100}, "51", 0},
		"a deletion":            {&command.Delete{}, "", 0},
		"a getdel":              {&command.GetDelete{}, "", 0},
		"a flush":               {&command.Flush{}, "", 0},
		"its expiry":            {&command.Get{}, "", 20 * time.Second},
		"an expiry made sooner": {&command.Expire{Expiry: command.Expiry{TTLMillis: 7000}}, "", 7 * time.Second},
		"a rename away":         {&command.Rename{NewKey: []byte("elsewhere")}, "", 0},
		"a batch": {&command.Batch{
			Commands: []command.Command{
				&command.Set{Header: command.ForKey(space, []byte("other")), Value: []byte("x")},
				&command.Set{Header: command.ForKey(space, []byte("k")), Value: []byte("2")},
			},
		}, "2", 0},
	} {
		t.Run(what, func(t *testing.T) {
			inside(t, nil, func(h *fixture, c *Client) {
				other := h.client()
				h.set(c, "k", "5", 20_000)
				before := h.version("k")
				one, two := h.watch(c, "k", time.Minute), h.watch(other, "k", time.Minute)
				w.do.Head().Keyspace, w.do.Head().Key = space, []byte("k")
				_, err := other.Do(h.ctx, w.do)
				check.Must(t, err)
				for _, ch := range []<-chan seen{one, two} {
					e := <-ch
					if e.err != nil || !e.changed || e.at != w.at || string(e.r.Response.Value) != w.value || e.r.Found != (w.value != "") || e.r.Response.Version <= before {
						t.Errorf("%+v, want %q at %v with a version above %d", e, w.value, w.at, before)
					}
				}
				if h.l.watching.Load() != 0 || len(h.l.watches) != 0 {
					t.Errorf("%d watch, %d keys", h.l.watching.Load(), len(h.l.watches))
				}
			})
		})
	}
}

func TestWatchDoesNotWakeForOtherThings(t *testing.T) {
	inside(t, nil, func(h *fixture, c *Client) {
		h.set(c, "k", "v", 0)
		w := h.watch(c, "k", time.Minute)
		do := func(cmd command.Command) {
			cmd.Head().Key = []byte("k")
			if cmd.Head().Keyspace == (command.Keyspace{}) {
				cmd.Head().Keyspace = space
			}
			if _, err := c.Do(h.ctx, cmd); err != nil {
				h.t.Fatal(err)
			}
			synctest.Wait()
		}
		do(&command.Expire{Expiry: command.Expiry{TTLMillis: 50_000}}) // changes only the expiry
		do(&command.Expire{})
		do(&command.Get{})
		do(&command.Set{If: command.IfAbsent})
		do(&command.Delete{If: command.IfEqual, Expected: []byte("w")})
		do(&command.Incr{Delta: 1}) // refused, because the value is not a number
		do(&command.Set{Header: command.Header{Keyspace: command.Keyspace{Tenant: "default", Bucket: "other"}}})
		do(&command.Flush{Header: command.Header{Keyspace: command.Keyspace{Tenant: "other"}}})
		do(&command.LockAcquire{Claim: command.Claim{Token: []byte("t")}})
		h.set(c, "other", "v", 0)
		if e := <-w; e.err != nil || e.changed || e.at != time.Minute {
			t.Errorf("%+v, want that the time is up", e)
		}
	})
}

func TestWatchNeverMissesAChange(t *testing.T) {
	// Writers count up and a watcher follows. It may miss numbers, but it must see the last one.
	inside(t, nil, func(h *fixture, c *Client) {
		const last = 300
		for range 3 {
			go func() {
				for range last / 3 {
					c.Do(h.ctx, &command.Incr{Header: command.ForKey(space, []byte("k")), Delta: 1})
				}
			}()
		}
		var known uint64
		for {
			r, changed, err := watchOnce(h.ctx, c, "k", known, time.Second)
			if err != nil || !changed {
				t.Fatalf("the watcher hung at version %d: %v, %v", known, changed, err)
			}
			known = r.Response.Version
			if string(r.Response.Value) == "300" {
				return
			}
		}
	})
}
