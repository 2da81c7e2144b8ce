package locks

import (
	"context"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestCommit_StaysInBackgroundOnlyIfLosingItIsHarmless(t *testing.T) {
	const ttlMillis = 100_000
	type (
		open   = command.SessionOpen
		commit = command.SessionCommit
	)
	bookkeeping := func(c *commit) {
		c.Touch, c.Bookkeeping, c.OnConflict, c.Value = false, true, command.ConflictMerge, []byte("later")
	}
	for name, tc := range map[string]struct {
		open   func(*open)
		commit func(*commit)
		want   bool
	}{
		"touch":            {want: true},
		"same label":       {commit: func(c *commit) { c.Label = []byte("user") }, want: true},
		"bookkeeping":      {commit: bookkeeping, want: true},
		"renewed lease":    {commit: func(*commit) { time.Sleep(20 * time.Second) }, want: true},
		"new and empty":    {open: func(o *open) { o.Key = []byte("new") }, commit: func(c *commit) { c.Value = []byte("a:0:{}") }, want: true},
		"new with data":    {open: func(o *open) { o.Key = []byte("new") }, commit: func(c *commit) { c.Value = []byte("token") }},
		"new bookkeeping":  {open: func(o *open) { o.Key = []byte("new") }, commit: bookkeeping},
		"change":           {commit: func(c *commit) { bookkeeping(c); c.Bookkeeping = false }},
		"overwrite":        {commit: func(c *commit) { bookkeeping(c); c.OnConflict = command.ConflictOverwrite }},
		"merge":            {commit: func(c *commit) { bookkeeping(c); c.Merge = new(command.MergeInput) }},
		"new label":        {commit: func(c *commit) { c.Label = []byte("other") }},
		"removed label":    {commit: func(c *commit) { c.Label = []byte{} }},
		"regenerated ID":   {commit: func(c *commit) { c.Protect = true }},
		"shorter TTL":      {commit: func(c *commit) { c.TTLMillis = ttlMillis / 2 }},
		"lock retained":    {commit: func(c *commit) { c.Release = false }},
		"no lock":          {open: func(o *open) { o.Token = nil }},
		"short wait":       {open: func(o *open) { o.Wait = 500 * time.Millisecond }},
		"short lease":      {open: func(o *open) { o.Lease = 500 * time.Millisecond }},
		"expires soon":     {open: func(*open) { time.Sleep(41 * time.Second) }},
		"expires in lease": {open: func(o *open) { o.Lease = 2 * time.Minute }},
		"end of lease":     {commit: func(*commit) { time.Sleep(29500 * time.Millisecond) }},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, nil, func(f *fixture, c *Client) {
				o := session("a")
				_, err := f.local.Do(f.ctx, &commit{Header: o.Header, Value: []byte("data"), Label: []byte("user"), TTLMillis: ttlMillis})
				check.Must(t, err)
				o.Wait = 10 * time.Second
				if tc.open != nil {
					tc.open(o)
				}
				_, err = c.Do(f.ctx, o)
				check.Must(t, err)
				end := newBackgroundTouch(o, ttlMillis)
				if tc.commit != nil {
					tc.commit(end)
				}
				_, err = c.Do(f.ctx, end)
				check.Must(t, err)
				if end.Background != tc.want {
					t.Errorf("Background = %v, want %v", end.Background, tc.want)
				}
			})
		})
	}
}

func newBackgroundTouch(open *command.SessionOpen, ttlMillis int64) *command.SessionCommit {
	guard := command.Guard{Token: open.Token, FencingToken: open.Response.FencingToken, Revision: open.Response.Revision}
	return &command.SessionCommit{Header: open.Header, Guard: guard, Touch: true, Release: true, Background: true, TTLMillis: ttlMillis}
}

func TestMinWait_AppliesUntilHoldersAwaitTheirRelease(t *testing.T) {
	for name, tc := range map[string]struct{ pollInterval, holdersWait, want time.Duration }{
		"cluster":          {time.Second, 10 * time.Second, lateReleaseWait},
		"impatient holder": {time.Second, 0, 0},
		"standalone":       {0, 10 * time.Second, 0},
	} {
		runWithFixture(t, func(cfg *Config) { cfg.PollInterval = tc.pollInterval }, func(f *fixture, c *Client) {
			for _, want := range []time.Duration{tc.want, 0} {
				holder, waiter := session("a"), session("b")
				holder.Wait = tc.holdersWait
				f.mustAcquire(c, holder)
				r, err := c.Do(f.ctx, waiter)
				check.Must(t, err)
				if got := f.locker.MinWait(waiter); r.Status != command.Busy || got != want {
					t.Errorf("%s: status = %v, MinWait = %v, want %v", name, r.Status, got, want)
				}
				commit := newBackgroundTouch(holder, 60_000)
				commit.CreateIfMissing = true
				_, err = c.Do(f.ctx, commit)
				check.Must(t, err)
				if commit.Background && want == 0 && tc.pollInterval > 0 {
					t.Errorf("%s: the release may be late, but the waiter does not allow for it", name)
				}
			}
		})
	}
}

// A leader of 0.2 would let the commit shorten a lifetime that was set meanwhile.
func TestCommit_WaitsIfGrantHasNoExpiry(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		open := session("a")
		open.Wait = 10 * time.Second
		f.intercept(func(ctx context.Context, cmd command.Command) (*stubResponse, bool) {
			r, err := f.local.Do(ctx, cmd)
			open.Response.ExpiresAt = 0
			return &stubResponse{r, err}, true
		})
		f.mustAcquire(c, open)
		commit := newBackgroundTouch(open, 60_000)
		_, err := c.Do(f.ctx, commit)
		check.Must(t, err)
		if commit.Background {
			t.Error("the commit may be acknowledged early")
		}
	})
}

func TestCommit_InBackgroundEndsRenewals(t *testing.T) {
	runWithFixture(t, nil, func(f *fixture, c *Client) {
		open := session("a")
		open.Wait = 10 * time.Second
		f.mustAcquire(c, open)
		commit := newBackgroundTouch(open, 60_000)
		f.intercept(func(_ context.Context, cmd command.Command) (*stubResponse, bool) {
			commit.Response.Released = true
			return &stubResponse{r: command.Result{Applied: true}}, cmd == commit // the leader never gets it
		})
		_, err := c.Do(f.ctx, commit)
		check.Must(t, err)
		f.assertLost(0)
		if renewals := f.callTimes(command.OpSessionRenew, "a"); len(renewals) > 0 || commit.Lease != open.Lease {
			t.Errorf("renewals at %v, Lease = %v", renewals, commit.Lease)
		}
	})
}
