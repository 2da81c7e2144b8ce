// Package crash kills the daemon, the built binary, at random moments under load. After each start
// it checks that everything acknowledged is still there. It also has the tests of the daemon with
// full disks, damaged files and systemd.
//
// CRASH_ROUNDS is the number of kills; the default is 12.
package crash

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// daemon is a daemon with a data directory.
type daemon struct {
	*harness.Daemon
	t    testing.TB
	data string
}

// place makes a daemon and does not start it. data is the data directory; empty: one in the
// daemon's directory.
func place(t testing.TB, data, settings string) *daemon {
	t.Helper()
	d := &daemon{harness.NewDaemon(t, ""), t, data}
	d.data = cmp.Or(data, d.Path("data"))
	d.Settings = fmt.Sprintf("data = '%s'\njournal.snapshot_after = '64KiB'\n%s", d.data, settings)
	return d
}

// serves returns nil when the daemon answers requests.
func (d *daemon) serves() error {
	_, err := d.Call("kv.exists", "key", "k")
	return err
}

// await waits until is returns nil. It fails the test if the daemon ends.
func (d *daemon) await(is func() error) {
	d.t.Helper()
	harness.Eventually(d.t, harness.Patience, "there is no error", func() (bool, string) {
		d.MustRun()
		err := is()
		return err == nil, fmt.Sprint(err)
	})
}

// isStarting reports whether an answer says that the daemon is not ready yet.
func isStarting(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && e.Code == client.Unavailable && e.Message == "the daemon is starting"
}

// TestNothingAcknowledgedIsLost kills the daemon while writers write, and starts it again. Each
// writer then compares the data with what was acknowledged. Half of the rounds use the defaults,
// and the others use different settings of the journal.
func TestNothingAcknowledgedIsLost(t *testing.T) {
	t.Parallel()
	keyFile := filepath.Join(t.TempDir(), "keys")
	harness.Must(t, os.WriteFile(keyFile, []byte(strings.Repeat("5c", 32)), 0o600))
	n, err := strconv.Atoi(cmp.Or(os.Getenv("CRASH_ROUNDS"), "12"))
	harness.Must(t, err)
	for setting, rounds := range map[string]int{
		"journal.fsync = 'everysec'":             (n + 1) / 2,
		"journal.fsync = 'always'":               (n + 5) / 6,
		"journal.values = false":                 (n + 4) / 6,
		"journal.key_file = '" + keyFile + "'\n": (n + 3) / 6,
	} {
		name, _, _ := strings.Cut(setting, " ")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := place(t, "", setting)
			w := newWorld(t, name != "journal.values")
			for range rounds {
				if rand.IntN(4) == 0 { // kill it while it starts
					d.Launch()
					d.await(func() error {
						if err := d.serves(); !isStarting(err) {
							return err
						}
						return nil
					})
					d.Kill()
				}
				d.Start()
				w.check(d)
				w.crash(d, 1+rand.Int64N(4000))
			}
			d.Start()
			w.check(d)
			t.Logf("%d kills after %d acknowledged steps", rounds, w.acknowledged)
		})
	}
}

// writer repeats one kind of operation. After a crash it checks its data.
type writer interface {
	// check compares the data after a start with what was acknowledged.
	check(c *caller)
	// step does the next operation.
	step(c *caller)
}

// world is the state of all writers.
type world struct {
	t            *testing.T
	writers      []writer
	acknowledged int64
}

// newWorld makes the writers. values says whether values survive the daemon.
func newWorld(t *testing.T, values bool) *world {
	w := &world{t: t, writers: []writer{&valueWriter{kept: values, keys: make([]known, 8)}}}
	for i := range 4 {
		w.writers = append(w.writers, &lockWriter{
			name: fmt.Sprint("session-", i), key: "id", take: "session.open",
			release: "session.release", data: known{sure: none},
		}, &lockWriter{
			name: fmt.Sprint("lock-", i), key: "name", take: "lock.acquire",
			release: "lock.release",
		})
	}
	return w
}

func (w *world) check(d *daemon) {
	for _, one := range w.writers {
		c := w.caller(d)
		one.check(c)
		c.Close()
	}
	if w.t.Failed() {
		w.t.FailNow()
	}
}

// crash lets the writers write, and kills the daemon after so many acknowledged steps.
func (w *world) crash(d *daemon, steps int64) {
	var acks atomic.Int64
	var all sync.WaitGroup
	for _, one := range w.writers {
		c := w.caller(d)
		all.Go(func() {
			defer c.Close()
			for !c.gone && !w.t.Failed() {
				if one.step(c); !c.gone {
					acks.Add(1)
				}
			}
		})
	}
	harness.Eventually(w.t, harness.Patience, fmt.Sprint(steps, " steps"), func() (bool, string) {
		return acks.Load() >= steps || w.t.Failed(), fmt.Sprint(acks.Load())
	})
	d.Kill()
	all.Wait()
	w.acknowledged += acks.Load()
}

func (w *world) caller(d *daemon) *caller {
	c, err := d.TryDial("s")
	harness.Must(w.t, err)
	return &caller{Client: c.Client, t: w.t}
}

// caller is a connection that notices when the daemon is gone.
type caller struct {
	*client.Client
	t    *testing.T
	gone bool // the last call got no answer, so its outcome is unknown
}

// call returns the result of a request, or the code of its error.
func (c *caller) call(method string, params ...any) (any, client.Code) {
	result, err := c.Call(c.t.Context(), method, harness.P(params...))
	var e *client.Error
	if errors.As(err, &e) {
		return nil, e.Code
	}
	c.gone = err != nil
	return result, ""
}

// number returns an integer from an answer.
func number(v any) int64 {
	switch n := v.(type) {
	case int64:
		return n
	case uint64:
		return int64(n)
	}
	return -1
}

const none = "(none)"

// text returns data from an answer.
func text(v any) string {
	if v == nil {
		return none
	}
	return fmt.Sprintf("%s", v)
}

// known holds the possible values of a key: the last acknowledged one (sure), or a later one whose
// request got no answer (maybe).
type known struct{ sure, maybe string }

// settle accepts the value that was found, if it is possible.
func (k *known) settle(c *caller, key, found string) {
	if found != k.sure && (k.maybe == "" || found != k.maybe) {
		c.t.Errorf("%s: found %.30q; acknowledged was %.30q, and asked for since %.30q", key, found,
			k.sure, k.maybe)
	}
	k.sure, k.maybe = found, ""
}

// lockWriter takes the lock of a session, or a detached lock, and releases it, in turn. The release
// of a session also writes its data.
type lockWriter struct {
	name, key, take, release string // of the methods and their parameter

	data  known // of the session; sure is empty for another lock
	fence int64 // of the last grant
	token string
	asked bool // the lock may be held by the token
	held  bool // this is acknowledged
	n     int
}

const lease = 600_000 // ms: longer than any test

func (l *lockWriter) check(c *caller) {
	stranger, code := c.call(l.take, l.key, l.name, "token", "stranger", "lease_ms", lease)
	if code == "" {
		if l.held {
			c.t.Errorf("%s: the held lock was given to another: %v", l.name, stranger)
		}
		l.granted(c, stranger)
		c.call(l.release, l.key, l.name, "token", "stranger")
	} else if !l.asked {
		c.t.Errorf("%s: the released lock is back: %s", l.name, code)
	} else if released, _ := c.call(l.release, l.key, l.name, "token", l.token); released != true {
		c.t.Errorf("%s: it is held, and not by the token that asked last", l.name)
	}
	l.held, l.asked = false, false
	if l.data.sure != "" {
		r, _ := c.call(l.take, l.key, l.name)
		l.data.settle(c, l.name, dataOf(r))
	}
}

// dataOf returns the data of a session that was opened.
func dataOf(opened any) string {
	if r, _ := opened.(map[string]any); r["found"] == true {
		return text(r["data"])
	}
	return none
}

// granted checks the fence of a new grant.
func (l *lockWriter) granted(c *caller, answer any) {
	r, _ := answer.(map[string]any)
	fence := number(r["fence"])
	if fence <= l.fence {
		c.t.Errorf("%s: fence %d after %d", l.name, fence, l.fence)
	}
	l.fence = fence
}

func (l *lockWriter) step(c *caller) {
	l.n++
	if !l.held {
		l.token, l.asked = fmt.Sprint(l.name, l.n), true
		r, code := c.call(l.take, l.key, l.name, "token", l.token, "lease_ms", lease)
		if c.gone {
			return
		}
		l.held = true
		if l.granted(c, r); code != "" || l.data.sure != "" && dataOf(r) != l.data.sure {
			c.t.Errorf("%s: taken with %.30q %s, and %.30q was written", l.name, dataOf(r), code,
				l.data.sure)
		}
		return
	}
	l.held = false // from now on the lock may be free
	var r any
	var code client.Code
	if l.data.sure == "" {
		r, code = c.call(l.release, l.key, l.name, "token", l.token)
	} else {
		l.data.maybe = fmt.Sprint(l.n, strings.Repeat(" data", l.n%500))
		r, code = c.call("session.commit", "id", l.name, "token", l.token, "fence", l.fence,
			"data", []byte(l.data.maybe), "ttl_ms", lease, "release", true)
		if done, _ := r.(map[string]any); done["stored"] == true {
			r = done["released"]
		}
	}
	if c.gone {
		return
	}
	if l.asked = false; code != "" || r != true {
		c.t.Errorf("%s: the release answered %v %s", l.name, r, code)
	}
	if l.data.sure != "" {
		l.data.settle(c, l.name, l.data.maybe)
	}
}

// valueWriter increments the first key, and sets and deletes the others.
type valueWriter struct {
	kept bool // values survive the daemon
	keys []known
	n    int
}

func (v *valueWriter) check(c *caller) {
	for i := range v.keys {
		if !v.kept || v.keys[i].sure == "" {
			v.keys[i] = known{sure: none}
		}
		r, _ := c.call("kv.get", "key", fmt.Sprint(i))
		v.keys[i].settle(c, fmt.Sprint("value ", i), text(r))
	}
}

func (v *valueWriter) step(c *caller) {
	v.n++
	i := v.n % len(v.keys)
	k, key := &v.keys[i], fmt.Sprint(i)
	switch {
	case i == 0:
		before, _ := strconv.Atoi(k.sure) // 0 when there is none
		k.maybe = strconv.Itoa(before + 1)
		if r, _ := c.call("kv.incr_by", "key", key); !c.gone && number(r) != int64(before+1) {
			c.t.Errorf("the increment of %d answered %v", before, r)
		}
	case v.n%5 == 0:
		k.maybe = none
		c.call("kv.del", "key", key)
	default:
		k.maybe = fmt.Sprint(v.n, strings.Repeat(" value", v.n%300))
		c.call("kv.set", "key", key, "value", []byte(k.maybe))
	}
	if !c.gone {
		k.settle(c, key, k.maybe)
	}
}
