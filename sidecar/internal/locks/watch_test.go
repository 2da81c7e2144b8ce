package locks

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

type watchResult struct {
	r       commandtest.Reply[command.VersionResponse]
	changed bool
	err     error
	at      time.Duration
}

// watchOnce calls Watch and immediately releases the watch permit.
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
	return &command.GetVersion{Header: command.ForKey(testKeyspace, []byte(key))}
}

func (f *fixture) version(key string) uint64 {
	f.t.Helper()
	cmd := versionOf(key)
	_, err := f.local.Do(f.ctx, cmd)
	if err != nil {
		f.t.Fatal(err)
	}
	return cmd.Response.Version
}

// startWatch watches key in the background and returns once the watch is blocked.
func (f *fixture) startWatch(c *Client, key string, timeout time.Duration) <-chan watchResult {
	done := make(chan watchResult, 1)
	known := f.version(key)
	go func() {
		r, changed, err := watchOnce(f.ctx, c, key, known, timeout)
		done <- watchResult{r, changed, err, f.elapsed()}
	}()
	synctest.Wait()
	return done
}

// set sets a key through the locker, as clients do.
func (f *fixture) set(c *Client, key, value string, ttl int64) {
	f.t.Helper()
	cmd := &command.Set{
		Header: command.ForKey(testKeyspace, []byte(key)),
		Expiry: command.Expiry{TTLMillis: ttl},
		Value:  []byte(value),
	}
	if r, err := c.Do(f.ctx, cmd); err != nil || !r.Applied {
		f.t.Fatalf("set: %+v, %v", r, err)
	}
}

// Watches that are waiting for the permit must still time out.
func TestWatch_SerializesReadsPerClient(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		other := f.newClient()
		known := f.version("k")
		results := make(chan func(), 6) // each watch's done function, or nil on timeout
		startWatch := func(timeout time.Duration) {
			go func() {
				_, done, _ := c.Watch(f.ctx, versionOf("k"), known, timeout)
				results <- done
			}()
			synctest.Wait()
		}
		receiveOne := func() (done func()) {
			t.Helper()
			synctest.Wait()
			if len(results) != 1 {
				t.Fatalf("%d watches returned, want 1", len(results))
			}
			return <-results
		}
		for range 5 {
			startWatch(time.Minute)
		}
		f.set(other, "k", "v", 0)
		done := receiveOne()
		if r, changed, err := watchOnce(f.ctx, other, "k", known, time.Minute); err != nil || !changed || string(r.Response.Value) != "v" {
			t.Errorf("watch of another client = %+v, %v; want the new value", r, err)
		}
		startWatch(time.Second)
		time.Sleep(time.Second)
		if receiveOne() != nil {
			t.Error("a watch read its key while another held the permit")
		}
		done()
		if receiveOne() == nil {
			t.Error("no watch read its key after the permit was released")
		}
	})
}

func TestWatch_WakesOnChange(t *testing.T) {
	for name, w := range map[string]struct {
		cmd   command.Command // on the key "k"
		value string          // expected value; empty if the key is missing
		at    time.Duration
	}{
		"set":           {&command.Set{Value: []byte("1")}, "1", 0},
		"incr":          {&command.Incr{Delta: 4}, "9", 0},
		"append":        {&command.Append{Value: []byte("1"), MaxLength: 100}, "51", 0},
		"delete":        {&command.Delete{}, "", 0},
		"getdel":        {&command.GetDelete{}, "", 0},
		"flush":         {&command.Flush{}, "", 0},
		"expiry":        {&command.Get{}, "", 20 * time.Second},
		"shortened TTL": {&command.Expire{Expiry: command.Expiry{TTLMillis: 7000}}, "", 7 * time.Second},
		"rename":        {&command.Rename{NewKey: []byte("elsewhere")}, "", 0},
		"batch": {&command.Batch{
			Commands: []command.Command{
				&command.Set{Header: command.ForKey(testKeyspace, []byte("other")), Value: []byte("x")},
				&command.Set{Header: command.ForKey(testKeyspace, []byte("k")), Value: []byte("2")},
			},
		}, "2", 0},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				other := f.newClient()
				f.set(c, "k", "5", 20_000)
				before := f.version("k")
				first := f.startWatch(c, "k", time.Minute)
				second := f.startWatch(other, "k", time.Minute)
				w.cmd.Head().Keyspace = testKeyspace
				w.cmd.Head().Key = []byte("k")
				_, err := other.Do(f.ctx, w.cmd)
				check.Must(t, err)
				for _, ch := range []<-chan watchResult{first, second} {
					got := <-ch
					if got.err != nil || !got.changed || got.at != w.at || string(got.r.Response.Value) != w.value || got.r.Found != (w.value != "") || got.r.Response.Version <= before {
						t.Errorf("%+v, want %q at %v with a version above %d", got, w.value, w.at, before)
					}
				}
				if f.locker.watching.Load() != 0 || len(f.locker.watches) != 0 {
					t.Errorf("leaked %d watches and %d entries", f.locker.watching.Load(), len(f.locker.watches))
				}
			})
		})
	}
}

func TestWatch_IgnoresUnrelatedCommands(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		f.set(c, "k", "v", 0)
		w := f.startWatch(c, "k", time.Minute)
		do := func(cmd command.Command) {
			cmd.Head().Key = []byte("k")
			if cmd.Head().Keyspace == (command.Keyspace{}) {
				cmd.Head().Keyspace = testKeyspace
			}
			if _, err := c.Do(f.ctx, cmd); err != nil {
				f.t.Fatal(err)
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
		f.set(c, "other", "v", 0)
		if got := <-w; got.err != nil || got.changed || got.at != time.Minute {
			t.Errorf("got %+v, want a timeout", got)
		}
	})
}

func TestWatch_ObservesFinalChange(t *testing.T) {
	// The watcher may skip intermediate values, but must observe the last one.
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		const last = 300
		for range 3 {
			go func() {
				for range last / 3 {
					c.Do(f.ctx, &command.Incr{Header: command.ForKey(testKeyspace, []byte("k")), Delta: 1})
				}
			}()
		}
		var known uint64
		for {
			r, changed, err := watchOnce(f.ctx, c, "k", known, time.Second)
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

func TestWake_EmptyBucketCoversTenant(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, _ *Client) {
		for tenant, want := range map[string]bool{"flushed": true, "other": false} {
			id := lockID{keyspace: command.Keyspace{Tenant: tenant, Bucket: "watched"}, key: "k"}
			change := f.locker.subscribe(id)
			f.locker.Wake(command.Keyspace{Tenant: "flushed"}, false, "")
			woken := false
			select {
			case <-change:
				woken = true
			default:
			}
			f.locker.unsubscribe(id, change)
			if woken != want {
				f.t.Errorf("tenant %s: woken = %v, want %v", tenant, woken, want)
			}
		}
	})
}
