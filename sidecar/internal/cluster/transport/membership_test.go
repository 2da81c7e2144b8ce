package transport

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// sees waits until c has a member in the wanted state.
func sees(t *testing.T, c *Cluster, id uint64, what string, want func(m Host, ok bool) bool) {
	t.Helper()
	until(t, fmt.Sprintf("%s sees that %x %s", c.self.Name, id, what), func() bool { return want(memberOf(c, id)) }, func() string {
		m, ok := memberOf(c, id)
		return m.Name + map[bool]string{true: " is a member", false: " is no member"}[ok]
	})
}

func alive(m Host, ok bool) bool    { return ok && m.Alive }
func dead(m Host, ok bool) bool     { return ok && !m.Alive }
func replaced(m Host, ok bool) bool { return ok && m.Replaced && !m.Alive }

// fixed sets the ports that a host has now, so that its next start uses the same ones.
func fixed(cfg Config, c *Cluster) Config {
	cfg.Bind, cfg.Advertise, cfg.PeerBind = c.self.Gossip, c.self.Gossip, c.Self().Addr
	return cfg
}

func TestADeadHostStaysInTheBookAndIsFoundAgain(t *testing.T) {
	dir := t.TempDir()
	var back Config
	all := gather(t, 3, hasty, func(c *Config) {
		if c.Name == "web3" {
			c.Dir = dir
			back = *c
		}
	})
	before := all[2].Self()
	back = fixed(back, all[2])
	back.Join = nil // it remembers the others
	all[2].Close()
	sees(t, all[0], before.ID, "died", dead)
	again := begin(t, back)
	meshed(t, all[0], all[1], again)
	sees(t, all[0], before.ID, "is alive", alive)
	if n := len(all[1].Hosts()); n != 3 {
		t.Errorf("there are %d members", n)
	}
}

func TestMembersThatAreAwayAreTried(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var back Config
	all := gather(t, 2, hasty, func(c *Config) {
		if c.Name == "web2" {
			back = *c
			back.Dir, c.Dir = dir, dir
		}
	})
	back = fixed(back, all[1])
	back.Join = nil
	all[1].Close()
	sees(t, all[0], all[1].Self().ID, "died", dead)
	if err := os.Remove(filepath.Join(dir, membersFile.name)); err != nil {
		t.Fatal(err)
	}
	meshed(t, all[0], begin(t, back)) // it knows no other host, so the other one must find it
}

// TestAPairHasOneConnection, also after a restart of the host that dials and of the other one.
func TestAPairHasOneConnection(t *testing.T) {
	var cfgs []Config
	all := gather(t, 2, func(c *Config) {
		withID(t, c, uint64(len(cfgs)+1)<<8)
		cfgs = append(cfgs, *c)
	})
	for i := range all {
		all[i].Close()
		sees(t, all[1-i], all[i].self.ID, "is not connected", func(h Host, _ bool) bool { return !h.Connected })
		began := time.Now()
		all[i] = begin(t, fixed(cfgs[i], all[i]))
		meshed(t, all...)
		t.Logf("connected again after %s", time.Since(began))
		low, high := all[0].own(t, all[1]).out, all[1].own(t, all[0]).out
		if low.LocalAddr().String() != high.RemoteAddr().String() || low.RemoteAddr().String() != all[1].self.Addr {
			t.Errorf("the hosts are connected to %s and %s", low.RemoteAddr(), high.RemoteAddr())
		}
	}
}

func TestGossipAloneMakesNoMember(t *testing.T) {
	cfg, book := testConfig(t, 1)
	certify(t, &cfg, authority(t), cfg.ID)
	c := begin(t, cfg)
	other, _ := testConfig(t, 2) // it has the secret and no certificate
	other.Join = []string{c.self.Gossip}
	begin(t, other)
	until(t, "gossip reports it", func() bool { return book.has("a host is alive") }, book.String)
	if all := c.Hosts(); len(all) != 1 {
		t.Errorf("the hosts are %+v", all)
	}
}

func TestOneNodeIDIsForOneHost(t *testing.T) {
	first, to, co := pair(t)
	cfg, _ := testConfig(t, 3)
	withID(t, &cfg, first.self.ID)
	_, err := begin(t, cfg).dial(t.Context(), to.self)
	if err == nil || !strings.Contains(err.Error(), "was the data directory copied?") || co.ctx.Err() != nil {
		t.Errorf("the second host: %v; the connection of the first: %v", err, co.ctx.Err())
	}
}

func TestACopiedDataDirectoryIsKeptOut(t *testing.T) {
	dir, copied := t.TempDir(), t.TempDir()
	all := gather(t, 2, func(c *Config) {
		if c.Name == "web2" {
			c.Dir = dir
		}
	})
	b, err := os.ReadFile(filepath.Join(dir, nodeFile.name))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(copied, nodeFile.name), b, 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, book := testConfig(t, 3)
	cfg.Dir, cfg.Join = copied, []string{all[0].self.Gossip}
	second := begin(t, cfg)
	until(t, "the second host says what is wrong", func() bool {
		return book.has("kept out", "was the data directory copied?", "Empty the copy")
	}, book.String)
	if n := len(second.Hosts()); n != 1 {
		t.Errorf("the second host has %d members", n)
	}
	meshed(t, all...) // the first one still is
}

func TestAHostWithoutADirectoryReplacesItsFormerID(t *testing.T) {
	var back Config
	all := gather(t, 2, hasty, func(c *Config) { back = *c })
	before := all[1].Self().ID
	back = fixed(back, all[1])
	all[1].Close()
	again := begin(t, back)
	meshed(t, all[0], again)
	sees(t, all[0], before, "is replaced", replaced)
}

func TestSeedsByName(t *testing.T) {
	all := gather(t, 1)
	_, port, err := net.SplitHostPort(all[0].self.Gossip)
	if err != nil {
		t.Fatal(err)
	}
	cfg, book := testConfig(t, 2)
	cfg.Join = []string{"no-such-host.invalid:1", net.JoinHostPort("localhost", port)}
	meshed(t, all[0], begin(t, cfg))
	if !book.has("cannot be looked up", "no-such-host.invalid:1") {
		t.Errorf("the log does not name the seed that has no address:\n%s", book)
	}
}

func TestAFailedStartLeavesNothingBehind(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := free.Addr().String()
	free.Close()
	cfg, _ := testConfig(t, 1)
	cfg.Bind, cfg.PeerBind = taken.Addr().String(), addr
	if c, err := Start(cfg); err == nil || !strings.Contains(err.Error(), cfg.Bind) {
		t.Fatalf("got %v, %v", c, err)
	}
	again, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatalf("the port for peers is still taken: %v", err)
	}
	again.Close()
}

func TestConfigurationsThatCannotWork(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"a secret is needed":     func(c *Config) { c.SecretFile = secretFile(t, "") },
		"too short":              func(c *Config) { c.SecretFile = secretFile(t, "fifteen letters") },
		"cannot reach that":      func(c *Config) { c.Advertise = "0.0.0.0:7946" },
		"must be ip:port":        func(c *Config) { c.Bind = "localhost:1" },
		"must be host:port":      func(c *Config) { c.Join = []string{"web1"} },
		"secret file":            func(c *Config) { c.SecretFile = "/no/such/file" },
		"no such file":           func(c *Config) { c.Dir = "/no/such/directory" },
		"key of the certificate": func(c *Config) { c.TLSCert, c.TLSKey, c.TLSCA = "/no/cert", "/no/key", "/no/ca" },
	} {
		cfg, _ := testConfig(t, 1)
		change(&cfg)
		c, err := Start(cfg)
		if err == nil {
			c.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v", want, err)
		}
	}
}
