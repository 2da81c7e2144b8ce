package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// authority makes certificates for hosts.
func authority(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := MakeAuthority(dir, time.Now(), 24*time.Hour); err != nil {
		t.Fatal(err)
	}
	return dir
}

// certify gives a host a certificate.
func certify(t *testing.T, cfg *Config, dir, cluster string) {
	t.Helper()
	if err := MakeNode(dir, cfg.Name, cluster, time.Now(), time.Hour); err != nil {
		t.Fatal(err)
	}
	cfg.TLSCA = filepath.Join(dir, authorityFile)
	cfg.TLSCert, cfg.TLSKey = filepath.Join(dir, cfg.Name+".pem"), filepath.Join(dir, cfg.Name+"-key.pem")
}

func greetingOf(c *Cluster) greeting { return greeting{c.self, c.self.ID, c.cfg.MaxFrame} }

// push sends the hello of a host with this configuration, and accepts any certificate of the other
// side. It returns the answer.
func push(t *testing.T, to *Cluster, cfg Config) (frame, error) {
	t.Helper()
	own, err := cfg.readTrust()
	if err != nil {
		t.Fatal(err)
	}
	nc, err := net.Dial("tcp", to.Self().Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(patience))
	conf := own.tls()
	conf.VerifyConnection = nil
	tc := tls.Client(nc, conf)
	g := greetingOf(to)
	g.Node, g.Name = "0000000000000100", own.node
	if err := write(tc, frame{hello, 0, encode(g)}); err != nil {
		return frame{}, err
	}
	return readFrame(tc, maxGreeting)
}

func TestStrangersNeitherJoinNorAskNorAnswer(t *testing.T) {
	dir := authority(t)
	for _, c := range []struct {
		what         string
		certificates bool
		change       func(*Config)
		reason       string // in the log of the host that it connects to
	}{
		{"another secret", false, func(c *Config) { c.SecretFile = secretFile(t, "another secret of bytes") }, "unknown authority"},
		{"another cluster", false, func(c *Config) { c.ID = "prod" }, "unknown authority"},
		{"another authority", true, func(c *Config) { certify(t, c, authority(t), c.ID) }, "unknown authority"},
		{"another cluster of the authority", true, func(c *Config) { c.ID = "prod"; certify(t, c, dir, c.ID) }, "is not for a node of cluster"},
		{"the secret without a certificate", true, func(*Config) {}, "unknown authority"},
	} {
		t.Run(c.what, func(t *testing.T) {
			cfg, book := testConfig(t, 1)
			if c.certificates {
				cfg.Name = "web1-" + strings.ReplaceAll(c.what, " ", "-")
				certify(t, &cfg, dir, cfg.ID)
			}
			one := begin(t, cfg)
			one.Handle(serving(func(_ context.Context, from uint64, _ []byte) ([]byte, error) {
				t.Errorf("node %x was served", from)
				return nil, nil
			}))
			theirs, book3 := testConfig(t, 3)
			theirs.Join = []string{one.self.Gossip}
			c.change(&theirs)
			if f, err := push(t, one, theirs); err == nil {
				t.Errorf("its hello is answered by kind %d", f.kind)
			}
			until(t, "the connection is refused", func() bool { return book.has("a peer connection is refused", c.reason) }, book.String)

			stranger := begin(t, theirs)
			self := one.Self()
			if _, err := stranger.dial(t.Context(), self); err == nil {
				t.Error("it can connect")
			}
			if _, err := one.dial(t.Context(), stranger.self); err == nil {
				t.Error("a connection to it is made")
			}
			until(t, "the stranger has tried gossip", func() bool {
				return book3.has("a host cannot be joined") || book3.has("a host is alive", self.Node)
			}, book3.String)
			if members := one.Hosts(); len(members) != 1 {
				t.Errorf("the members are %v", members)
			}
			if _, err := stranger.Call(t.Context(), self.ID, nil); !errors.Is(err, ErrNotSent) {
				t.Errorf("its question: %v", err)
			}
			if _, err := one.Call(t.Context(), stranger.Self().ID, nil); !errors.Is(err, ErrNotSent) {
				t.Errorf("a question to it: %v", err)
			}
		})
	}
}

func TestOthersCannotEvenSpeak(t *testing.T) {
	t.Parallel()
	cfg, book := testConfig(t, 1)
	c := begin(t, cfg)
	for what, speak := range map[string]func(net.Conn) error{
		"nothing at all": func(net.Conn) error { return nil },
		"HTTP":           func(nc net.Conn) error { _, err := io.WriteString(nc, "GET / HTTP/1.0\r\n\r\n"); return err },
		"a frame":        func(nc net.Conn) error { return write(nc, frame{hello, 0, encode(greetingOf(c))}) },
		"TLS without a certificate": func(nc net.Conn) error {
			return tls.Client(nc, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}}).Handshake()
		},
		"TLS 1.2": func(nc net.Conn) error {
			conf := c.trust.Load().tls()
			conf.MinVersion, conf.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
			if err := tls.Client(nc, conf).Handshake(); err == nil {
				t.Error("TLS 1.2 is spoken")
			}
			return nil
		},
		"another protocol version": func(nc net.Conn) error {
			conf := c.trust.Load().tls()
			conf.NextProtos, conf.VerifyConnection = []string{"coatcheck-peer/3"}, nil
			if err := tls.Client(nc, conf).Handshake(); err == nil {
				t.Error("another version is spoken")
			}
			return nil
		},
		"no protocol": func(nc net.Conn) error {
			conf := c.trust.Load().tls()
			conf.NextProtos, conf.VerifyConnection = nil, nil
			return tls.Client(nc, conf).Handshake()
		},
	} {
		nc, err := net.Dial("tcp", c.Self().Addr)
		if err != nil {
			t.Fatal(err)
		}
		if err := speak(nc); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		nc.SetReadDeadline(time.Now().Add(patience))
		b, err := io.ReadAll(nc)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: the connection is kept open", what)
		}
		if strings.Contains(string(b), c.Self().Node) {
			t.Errorf("%s: it is told who is there", what)
		}
		nc.Close()
	}
	if n := c.connections(); n > 0 {
		t.Errorf("%d are let in", n)
	}
	if !book.has("a peer connection is refused") {
		t.Errorf("the log says nothing of them:\n%s", book)
	}
}

func TestAPeerIsWhoItsCertificateSays(t *testing.T) {
	c := begin(t, func() Config { cfg, _ := testConfig(t, 1); return cfg }())
	g := greetingOf(c)
	if _, err := decodeGreeting(encode(g), "web1"); err != nil {
		t.Error(err)
	}
	if _, err := decodeGreeting(encode(g), "web2"); err == nil || !strings.Contains(err.Error(), "calls itself web1, and its certificate is for web2") {
		t.Errorf("another's name: %v", err)
	}
	cfg, _ := testConfig(t, 2)
	if f, err := push(t, c, cfg); err != nil || f.kind != welcome {
		t.Errorf("a true hello is answered by kind %d, %v", f.kind, err)
	}
}

func TestASecretThatIsTakenOutLetsNobodyIn(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(testSecret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	all := gather(t, 2, func(c *Config) {
		if c.Name == "web1" {
			c.SecretFile = file
		}
	})
	if err := os.WriteFile(file, []byte("short\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := all[0].Reload(); !errors.Is(err, ErrSecret) {
		t.Errorf("a short one: %v", err)
	}
	meshed(t, all...) // as it was
	if err := os.WriteFile(file, []byte("a wholly different secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := all[0].Reload(); err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		until(t, c.Self().Name+" has lost the other", func() bool { return c.connections() == 0 }, func() string { return "a connection" })
	}
}

func TestFilesThatOthersCanReadAreRefused(t *testing.T) {
	dir := authority(t)
	cfg, _ := testConfig(t, 1)
	certify(t, &cfg, dir, cfg.ID)
	cfg.SecretFile = filepath.Join(dir, "secret")
	if err := os.WriteFile(cfg.SecretFile, []byte(testSecret), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{cfg.SecretFile, cfg.TLSKey} {
		if err := os.Chmod(path, 0o640); err != nil {
			t.Fatal(err)
		}
		if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "chmod 600") {
			t.Errorf("%s: %v", path, err)
		}
		if err := os.Chmod(path, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	begin(t, cfg)
}

func TestCertificatesThatPeersWouldRefuseAreRefusedAtTheStart(t *testing.T) {
	dir := authority(t)
	for want, change := range map[string]func(*Config){
		`not for a node of cluster "blog"`: func(c *Config) { c.ID = "blog" },
		`for node "web1"`:                  func(c *Config) { c.Name = "web7" },
		"unknown authority":                func(c *Config) { c.TLSCA = filepath.Join(authority(t), authorityFile) },
		"it contains no certificate":       func(c *Config) { c.TLSCA = c.TLSKey },
	} {
		cfg, _ := testConfig(t, 1)
		if _, err := os.Stat(filepath.Join(dir, "web1.pem")); err != nil {
			certify(t, &cfg, dir, cfg.ID)
		}
		cfg.TLSCA, cfg.TLSCert, cfg.TLSKey = filepath.Join(dir, "ca.pem"), filepath.Join(dir, "web1.pem"), filepath.Join(dir, "web1-key.pem")
		change(&cfg)
		if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestNoSecretIsLogged(t *testing.T) {
	cfg, book := testConfig(t, 1)
	one := begin(t, cfg)
	other, theirs := testConfig(t, 2)
	other.SecretFile, other.Join = secretFile(t, "another secret of bytes"), []string{one.self.Gossip}
	stranger := begin(t, other)
	until(t, "they have met", func() bool { return theirs.has("cannot be joined") }, theirs.String)
	stranger.Close()
	for _, text := range []string{book.String(), theirs.String()} {
		for _, secret := range []string{testSecret, "another secret of bytes"} {
			if strings.Contains(text, secret) {
				t.Errorf("a secret is in the log:\n%s", text)
			}
		}
	}
	for _, s := range one.trust.Load().secrets {
		if strings.Contains(book.String(), string(s.gossipKey)) || s.String() != s.print {
			t.Error("a key is in the log")
		}
	}
}
