package app

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// testHosts is three hosts of one cluster. Each has a loopback address of its own, so that no other
// test uses its ports.
type testHosts struct {
	t    *testing.T
	cfgs [3]config.Config
	apps [3]*App
}

// clusters counts the clusters of this process.
var clusters atomic.Int32

// newHosts returns the settings of three hosts, with data directories or without.
func newHosts(t *testing.T, data bool) *testHosts {
	t.Helper()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(transport.NewSecret()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	o := &testHosts{t: t}
	var join []string
	network := fmt.Sprintf("127.%d.%d", 1+os.Getpid()%60, clusters.Add(1)%250)
	for i := range o.cfgs {
		host := fmt.Sprintf("%s.%d", network, i+1)
		cfg := settings(t.TempDir())
		if data {
			cfg.Data = filepath.Join(filepath.Dir(cfg.Socket), "data")
		}
		gossip := host + ":7946"
		join = append(join, gossip)
		cfg.Cluster.ClusterID, cfg.Cluster.Name = "testHosts", fmt.Sprintf("host%d", i+1)
		cfg.Cluster.Bind = config.Addr{Network: "tcp", Address: gossip}
		cfg.Cluster.Advertise = cfg.Cluster.Bind
		cfg.Cluster.PeerBind = config.Addr{Network: "tcp", Address: host + ":7947"}
		cfg.Cluster.BootstrapExpect, cfg.Cluster.SecretFile = 3, secret
		o.cfgs[i] = cfg
	}
	for i := range o.cfgs {
		o.cfgs[i].Cluster.Join = join
	}
	return o
}

// startAll starts all hosts and waits until each serves its share.
func (o *testHosts) startAll() {
	o.t.Helper()
	for i := range o.cfgs {
		o.start(i)
	}
	o.settled(3)
}

func (o *testHosts) start(i int) {
	o.t.Helper()
	o.apps[i] = start(o.t, o.cfgs[i])
}

// settled waits until the running hosts are ready, and n of them lead all groups.
func (o *testHosts) settled(n int) {
	o.t.Helper()
	until(o.t, fmt.Sprintf("%d hosts lead all groups", n), func() bool {
		for _, a := range o.apps {
			if a == nil {
				continue
			}
			lead := 0
			for _, h := range a.hosts.engine.Status().Hosts {
				if h.Leads > 0 {
					lead++
				}
			}
			if lead != n || a.ready() != nil {
				return false
			}
		}
		return true
	})
}

// crash stops a host without telling the other hosts.
func (o *testHosts) crash(i int) {
	o.apps[i].hosts.stopTicks()
	o.apps[i].hosts.peers.Close()
}

// stop stops a host as SIGTERM does.
func (o *testHosts) stop(i int) {
	o.t.Helper()
	o.apps[i].Stop()
	o.apps[i] = nil
}

// everyHostSees fails the test unless each running host answers a value for each of its keys.
func (o *testHosts) everyHostSees(keys int, value string) {
	o.t.Helper()
	for i, a := range o.apps {
		if a == nil {
			continue
		}
		c := dial(o.t, o.cfgs[i])
		for k := range keys {
			if got := ask(o.t, c, "kv.get", "key", fmt.Sprint("key", k)); fmt.Sprintf("%s", got) != value {
				o.t.Errorf("host %d: key%d is %v, want %s", i+1, k, got, value)
			}
		}
	}
}

// forms runs a test with hosts that have data directories and with hosts that have none.
func forms(t *testing.T, test func(t *testing.T, o *testHosts)) {
	t.Parallel()
	for name, data := range map[string]bool{"memory": false, "data": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newHosts(t, data))
		})
	}
}

// busy is a client that sends requests until the test stops it.
type busy struct {
	done  chan struct{}
	stop  atomic.Bool
	turns atomic.Int64
	err   error // read after done
}

// loop has a client of a host set, get, and hold session locks, on keys of all owners.
func (o *testHosts) loop(i int) *busy {
	b := &busy{done: make(chan struct{})}
	c := dial(o.t, o.cfgs[i])
	go func() {
		defer close(b.done)
		for n := 0; !b.stop.Load() && b.err == nil; n++ {
			b.err = o.turn(c, n)
			b.turns.Add(1)
		}
	}()
	return b
}

// turn does what a page does: it increments a counter in a session and reads the cache.
func (o *testHosts) turn(c *client.Client, n int) error {
	id, token := fmt.Sprint("visitor", n%20), fmt.Sprint("token", n)
	r, err := c.Call(o.t.Context(), "session.open", wire.Pairs{{Key: "id", Value: id}, {Key: "token", Value: token}, {Key: "wait_ms", Value: 30_000}})
	if err != nil {
		return fmt.Errorf("turn %d: open: %w", n, err)
	}
	opened := r.(map[string]any)
	if got, want := fmt.Sprintf("%s", opened["data"]), strings.Repeat("x", n/20); got != want {
		return fmt.Errorf("turn %d: %s had %d visits, has %d", n, id, len(want), len(got))
	}
	r, err = c.Call(o.t.Context(), "session.commit", wire.Pairs{
		{Key: "id", Value: id},
		{Key: "token", Value: token},
		{Key: "fence", Value: opened["fence"]},
		{Key: "data", Value: strings.Repeat("x", n/20+1)},
		{Key: "ttl_ms", Value: 600_000},
		{Key: "release", Value: true},
	})
	if err != nil {
		return fmt.Errorf("turn %d: commit: %w", n, err)
	}
	if stored := r.(map[string]any)["stored"]; stored != true {
		return fmt.Errorf("turn %d: commit: stored is %v", n, stored)
	}
	if _, err := c.Call(o.t.Context(), "kv.incr_by", wire.Pairs{{Key: "key", Value: fmt.Sprint("n", n%50)}}); err != nil {
		return fmt.Errorf("turn %d: incr_by: %w", n, err)
	}
	return nil
}

// goOn waits for more turns, and fails the test when there was an error.
func (b *busy) goOn(t *testing.T, turns int64) {
	t.Helper()
	want := b.turns.Load() + turns
	until(t, "the client goes on", func() bool {
		select {
		case <-b.done:
			t.Fatalf("the client met an error: %v", b.err)
		default:
		}
		return b.turns.Load() >= want
	})
}

// end stops the client.
func (b *busy) end(t *testing.T) {
	t.Helper()
	b.stop.Store(true)
	<-b.done
	if b.err != nil {
		t.Errorf("the client met an error: %v", b.err)
	}
}

func TestWhatOneHostSetsTheOthersGet(t *testing.T) {
	forms(t, func(t *testing.T, o *testHosts) {
		o.startAll()
		c := dial(t, o.cfgs[0])
		for k := range 64 {
			ask(t, c, "kv.set", "key", fmt.Sprint("key", k), "value", "v")
		}
		ask(t, c, "session.commit", "id", "abc", "data", "kept", "ttl_ms", 60_000)
		o.everyHostSees(64, "v")
		ask(t, dial(t, o.cfgs[1]), "lock.acquire", "name", "l", "token", "t")
		_, err := dial(t, o.cfgs[2]).Call(t.Context(), "lock.acquire", wire.Pairs{{Key: "name", Value: "l"}, {Key: "token", Value: "u"}})
		if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.Busy {
			t.Errorf("a lock that another host's client holds: %v", err)
		}
		if s := ask(t, dial(t, o.cfgs[2]), "session.open", "id", "abc").(map[string]any); fmt.Sprintf("%s", s["data"]) != "kept" {
			t.Errorf("the session at another host: %v", s)
		}
	})
}

// TestAStopIsNotNoticedElsewhere: a host hands over before it stops, and its lock's holder on
// another host keeps it.
func TestAStopIsNotNoticedElsewhere(t *testing.T) {
	forms(t, func(t *testing.T, o *testHosts) {
		o.startAll()
		holder := dial(t, o.cfgs[1])
		held := ask(t, holder, "lock.acquire", "name", "l", "token", "t", "lease_ms", 600_000)
		b := o.loop(0)
		b.goOn(t, 50)
		o.stop(2)
		b.goOn(t, 50)
		o.settled(2)
		o.start(2)
		o.settled(3)
		b.goOn(t, 50)
		b.end(t)
		again := ask(t, holder, "lock.acquire", "name", "l", "token", "t", "lease_ms", 600_000)
		if fmt.Sprint(again) == "" || fmt.Sprint(again.(map[string]any)["fence"]) != fmt.Sprint(held.(map[string]any)["fence"]) {
			t.Errorf("the lock was %v, is %v", held, again)
		}
	})
}

// TestAUserIsLoggedOutOnAllHosts: labels survive the host that led the sessions.
func TestAUserIsLoggedOutOnAllHosts(t *testing.T) {
	t.Parallel()
	o := newHosts(t, false)
	o.startAll()
	const n = 40
	c := dial(t, o.cfgs[0])
	for i := range n {
		ask(t, c, "session.commit", "id", fmt.Sprint("login", i), "data", "x", "ttl_ms", 600_000, "label", "user:42")
	}
	o.stop(0)
	o.settled(2)
	c = dial(t, o.cfgs[1])
	if got := ask(t, c, "server.sessions", "label", "user:42"); len(got.([]any)) != n {
		t.Errorf("the user has %d sessions, want %d", len(got.([]any)), n)
	}
	holder := dial(t, o.cfgs[2])
	for i := range n / 2 {
		id := fmt.Sprint("login", i)
		handle := string(command.HandleOf(id))
		ask(t, holder, "session.open", "id", id, "token", "t")
		if ask(t, c, "session.force_release", "handle", handle) != true {
			t.Errorf("session %s was not released by its handle", id)
		}
		if ended := ask(t, c, "session.end", "handle", handle); ended != int64(1) {
			t.Errorf("the handle of %s ended %v sessions", id, ended)
		}
	}
	if ended := ask(t, c, "session.end", "label", "user:42"); fmt.Sprint(ended) != fmt.Sprint(n/2) {
		t.Errorf("%v sessions were ended, want %d", ended, n/2)
	}
	if left := ask(t, dial(t, o.cfgs[2]), "server.sessions"); len(left.([]any)) != 0 {
		t.Errorf("left are %v", left)
	}
}

// TestAHostThatHasLeftGoesOnServingItsClients by asking the leaders, and joins again.
func TestAHostThatHasLeftGoesOnServingItsClients(t *testing.T) {
	forms(t, func(t *testing.T, o *testHosts) {
		o.startAll()
		b := o.loop(2) // a client of the host that leaves
		b.goOn(t, 50)
		operator := dial(t, o.cfgs[2])
		ask(t, operator, "cluster.leave")
		o.settled(1) // of two hosts, one decides
		b.goOn(t, 50)
		until(t, "a host that asks others for its clients is ready", func() bool {
			m := ask(t, operator, "cluster.members").(map[string]any)
			code, _ := page(t, o.cfgs[2], "/readyz")
			return m["leaving"] == true && m["ready"] == true && len(m["members"].([]any)) == 3 && code == 200
		})
		ask(t, operator, "cluster.leave") // it has left
		ask(t, operator, "cluster.join", "address", o.cfgs[0].Cluster.Bind.Address)
		o.settled(3)
		b.goOn(t, 50)
		b.end(t)
	})
}

func TestStart_ClusterRequiresJournalValues(t *testing.T) {
	t.Parallel()
	cfg := newHosts(t, true).cfgs[0]
	cfg.Journal.Values = false
	a, err := Start(cfg, "test", slog.New(slog.DiscardHandler))
	if err == nil {
		a.Stop()
	}
	if err == nil || !strings.Contains(err.Error(), "journal.values") {
		t.Errorf("Start() = %v, want an error that names journal.values", err)
	}
	for _, address := range []config.Addr{cfg.Cluster.Bind, cfg.Cluster.PeerBind} {
		listener, err := net.Listen(address.Network, address.Address)
		if err != nil {
			t.Fatalf("failed start leaked a cluster listener: %v", err)
		}
		listener.Close()
	}
}

func TestAHostWithoutAMajorityIsNotReady(t *testing.T) {
	t.Parallel()
	o := newHosts(t, true)
	o.start(0)
	notReady := func() {
		t.Helper()
		until(t, "it says why it is not ready", func() bool {
			code, body := page(t, o.cfgs[0], "/readyz")
			return code == 503 && strings.Contains(body, "have no leader")
		})
	}
	notReady()
	_, err := dial(t, o.cfgs[0]).Call(t.Context(), "kv.get", wire.Pairs{{Key: "key", Value: "k"}})
	if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.Unavailable {
		t.Errorf("a get without a majority: %v", err)
	}
	o.start(1)
	o.start(2)
	o.settled(3)
	c := dial(t, o.cfgs[0])
	ask(t, c, "session.commit", "id", "abc", "data", "kept", "ttl_ms", 600_000)
	until(t, "all hosts have a copy", func() bool { // the third gets it a little later
		return fmt.Sprint(ask(t, c, "server.status").(map[string]any)["sessions"]) == "1"
	})
	ids := []string{o.apps[1].hosts.peers.Self().Node, o.apps[2].hosts.peers.Self().Node}
	refuses(t, c, "alive", "cluster.forget", "id", ids[0])
	refuses(t, c, "unknown_member", "cluster.forget", "id", "0123456789abcd00")
	o.crash(1)
	o.crash(2)
	notReady()
	refuses(t, c, "no_quorum", "cluster.forget", "id", ids[0])
	o.stop(0)
	o.start(0)
	notReady()
	for _, id := range ids {
		until(t, "a member that is dead is forgotten by force", func() bool {
			_, err := dial(t, o.cfgs[0]).Call(t.Context(), "cluster.forget", wire.Pairs{{Key: "id", Value: id}, {Key: "force", Value: true}})
			return err == nil
		})
	}
	until(t, "the others leave the address book", func() bool { return len(o.apps[0].hosts.peers.Hosts()) == 1 })
	until(t, "it serves alone", func() bool { return o.apps[0].ready() == nil })
	if s := ask(t, dial(t, o.cfgs[0]), "session.open", "id", "abc").(map[string]any); fmt.Sprintf("%s", s["data"]) != "kept" {
		t.Errorf("the session afterwards: %v", s)
	}
}

// setUp is the block of settings in docs/guides/cluster.md.
var setUp = regexp.MustCompile(`(?m)^    \[cluster\]\n(?:    .+\n)+`)

// TestTheSetUpOfTheManualWorks: three hosts, word for word but for the addresses and the path of
// the secret.
func TestTheSetUpOfTheManualWorks(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/guides/cluster.md")
	if err != nil {
		t.Fatal(err)
	}
	block := setUp.FindString(string(page))
	if lines := strings.Count(block, "\n"); lines == 0 || lines > 10 {
		t.Fatalf("the settings in docs/guides/cluster.md have %d lines, and promise no more than ten", lines)
	}
	o := newHosts(t, true)
	own := o.cfgs // where they may be
	for i := range o.cfgs {
		text := block
		for n, cfg := range own {
			from := fmt.Sprintf("10.0.0.%d", n+1)
			if n == 0 { // each host has its own in that place, in all lines but join
				host, join, _ := strings.Cut(text, "join =")
				host = strings.ReplaceAll(host, from+":7946", own[i].Cluster.Bind.Address)
				text = strings.ReplaceAll(host, from+":7947", own[i].Cluster.PeerBind.Address) + "join =" + join
			}
			text = strings.ReplaceAll(text, from+":7946", cfg.Cluster.Bind.Address)
		}
		text = strings.ReplaceAll(text, "/etc/coatcheck/cluster.secret", own[i].Cluster.SecretFile)
		file := filepath.Join(filepath.Dir(own[i].Socket), "coatcheck.toml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, warnings, err := config.Load(file, nil, map[string]string{"socket": own[i].Socket, "data": own[i].Data})
		if err != nil || len(warnings) > 0 {
			t.Fatalf("%v %v\n%s", err, warnings, text)
		}
		o.cfgs[i] = cfg
	}
	o.startAll()
	ask(t, dial(t, o.cfgs[0]), "kv.set", "key", "key0", "value", "v")
	o.everyHostSees(1, "v")
}

// refuses waits until a method is refused for a reason. Hosts notice late what has happened to
// others.
func refuses(t *testing.T, c *client.Client, reason, method string, params ...any) {
	t.Helper()
	until(t, fmt.Sprintf("%s %v is refused as %s", method, params, reason), func() bool {
		_, err := c.Call(t.Context(), method, pairs(params))
		e, ok := errors.AsType[*wire.Error](err)
		return ok && e.Code == wire.Refused && len(e.Details) > 0 && e.Details[0].Value == reason
	})
}

func TestWhatIsToldOfTheCluster(t *testing.T) {
	t.Parallel()
	o := newHosts(t, false)
	o.startAll()
	until(t, "/v1/members shows three hosts that have their places", func() bool {
		code, body := page(t, o.cfgs[0], "/v1/members")
		var m struct {
			Cluster, Node string
			Ready         bool
			Members       []struct {
				ID, Name, Address string
				Alive, Eligible   bool
				Leads             int  `json:"leader_groups"`
				Votes             int  `json:"voter_groups"`
				Behind            int  `json:"lagging_groups"`
				HeardMS           *int `json:"last_contact_ms"`
			}
		}
		if err := json.Unmarshal([]byte(body), &m); code != 200 || err != nil {
			t.Fatalf("/v1/members: %d %v %s", code, err, body)
		}
		leads := 0
		for _, h := range m.Members {
			leads += h.Leads
			if !h.Alive || !h.Eligible || h.HeardMS == nil || h.Leads == 0 || h.Votes != 32 || h.Behind > 0 || !strings.HasPrefix(h.Name, "host") || h.Address == "" {
				return false
			}
		}
		return m.Cluster == "testHosts" && m.Ready && len(m.Members) == 3 && leads == 32
	})
	_, body := page(t, o.cfgs[0], "/v1/status")
	for _, says := range []string{`"scope":"local replicas"`, `"cluster":{"id":"testHosts"`, `"members":3,"alive":3,"leader_groups":`} {
		if !strings.Contains(body, says) {
			t.Errorf("/v1/status does not say %s: %s", says, body)
		}
	}
}

func TestAHostHandsOverBeforeItStopsServing(t *testing.T) {
	t.Parallel()
	o := newHosts(t, true)
	o.cfgs[0].RESP = config.Addr{Network: "unix", Address: filepath.Join(filepath.Dir(o.cfgs[0].Socket), "resp")}
	o.start(0)
	stopsInOrder(t, o.apps[0], []order{
		{"leads", "sockets", "clients are served while the others take over"},
		{"leads", "resp", "those of the Redis protocol too"},
		{"sockets", "cluster", "what is committed last is asked of the leaders"},
		{"cluster", "journal", "copies that come in are kept"},
	})
}

func TestSecretsAreReadAgain(t *testing.T) {
	t.Parallel()
	o := newHosts(t, true)
	o.startAll()
	file := o.cfgs[0].Cluster.SecretFile // of all three
	b := o.loop(0)
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	next := transport.NewSecret() + "\n"
	for _, text := range []string{string(old) + next, next + string(old), next} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		for i := range o.cfgs {
			secrets := ask(t, dial(t, o.cfgs[i]), "cluster.reload").(map[string]any)["secrets"].([]any)
			if want := strings.Count(text, "\n"); len(secrets) != want {
				t.Errorf("%d secrets are in use, want %d", len(secrets), want)
			}
		}
	}
	if err := os.WriteFile(file, []byte("short\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	refuses(t, dial(t, o.cfgs[0]), "invalid_config", "cluster.reload")
	o.apps[0].Reload() // as by SIGHUP: it is logged
	b.stop.Store(true)
	<-b.done
	if e, ok := errors.AsType[*wire.Error](b.err); b.err != nil && (!ok || e.Code != wire.Unreachable) {
		t.Errorf("a client met %v: what is asked while connections are made anew may be unknown, and no more", b.err)
	}
	o.settled(3)
}
