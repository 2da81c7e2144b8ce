package transport

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const caFile, caKeyFile = "ca.pem", "ca-key.pem"

func writeKeyPair(t *testing.T, certPath string, der []byte, keyPath string, key ed25519.PrivateKey) {
	t.Helper()
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	check.Must(t, err)
	check.Must(t, os.WriteFile(keyPath, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}), 0o600))
	check.Must(t, os.WriteFile(certPath, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
}

// newTestCA creates a CA and returns its directory.
func newTestCA(t *testing.T) string {
	t.Helper()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	check.Must(t, err)
	template := caTemplate("test", time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour))
	der, err := x509.CreateCertificate(rand.Reader, template, template, pub, key)
	check.Must(t, err)
	dir := t.TempDir()
	writeKeyPair(t, filepath.Join(dir, caFile), der, filepath.Join(dir, caKeyFile), key)
	return dir
}

// configureCert issues a node certificate from the CA in dir and sets cfg to use it.
func configureCert(t *testing.T, cfg *Config, dir, cluster string) {
	t.Helper()
	cfg.TLSCA = filepath.Join(dir, caFile)
	cfg.TLSCert, cfg.TLSKey = filepath.Join(dir, cfg.Name+".pem"), filepath.Join(dir, cfg.Name+"-key.pem")
	ca, err := tls.LoadX509KeyPair(cfg.TLSCA, filepath.Join(dir, caKeyFile))
	check.Must(t, err)
	template := nodeTemplate(cfg.Name, cluster, time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	der, key, err := issueCertificate(template, ca.Leaf, ca.PrivateKey)
	check.Must(t, err)
	writeKeyPair(t, cfg.TLSCert, der, cfg.TLSKey, key)
}

func selfGreeting(c *Cluster) greeting {
	return greeting{Address: c.self, To: c.self.ID, MaxFrame: c.cfg.MaxFrame}
}

// sendHello connects with cfg's credentials, without verifying the server, and returns the response
// to a hello frame.
func sendHello(t *testing.T, to *Cluster, cfg Config) (frame, error) {
	t.Helper()
	creds, err := cfg.loadCredentials()
	if err != nil {
		t.Fatal(err)
	}
	nc, err := net.Dial("tcp", to.Self().Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(testTimeout))
	if err := creds.challengeListener(nc); err != nil {
		return frame{}, err
	}
	conf := creds.tlsConfig()
	conf.VerifyConnection = nil
	tc := tls.Client(nc, conf)
	g := selfGreeting(to)
	g.Node = newAddress(membership.ServerID(creds.node), creds.node).Node
	g.Name = creds.node
	if err := writeFrame(tc, frame{kindHello, 0, mustMarshal(g)}); err != nil {
		return frame{}, err
	}
	return readFrame(tc, maxGreeting)
}

func TestAuth_RejectsUntrustedNodes(t *testing.T) {
	dir := newTestCA(t)
	for _, c := range []struct {
		name         string
		certificates bool
		configure    func(*Config)
		reason       string // expected in the rejecting node's log
	}{
		{"wrong secret", false, func(c *Config) { c.SecretFile = secretFile(t, "some other cluster secret") }, ErrWrongSecret.Error()},
		{"wrong cluster ID", false, func(c *Config) { c.ID = "prod" }, ErrWrongSecret.Error()},
		{"wrong CA", true, func(c *Config) { configureCert(t, c, newTestCA(t), c.ID) }, "unknown authority"},
		{"same CA but wrong cluster ID", true, func(c *Config) { c.ID = "prod"; configureCert(t, c, dir, c.ID) }, ErrWrongSecret.Error()},
		{"certificate without secret", true, func(c *Config) {
			c.SecretFile = secretFile(t, "some other cluster secret")
			configureCert(t, c, dir, c.ID)
		}, ErrWrongSecret.Error()},
		{"secret without certificate", true, func(*Config) {}, "unknown authority"},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg, logs := testConfig(t, 1)
			if c.certificates {
				cfg.Name = "web1-" + strings.ReplaceAll(c.name, " ", "-")
				configureCert(t, &cfg, dir, cfg.ID)
			}
			node := startNode(t, cfg)
			node.Handle(requestFunc(func(_ context.Context, from uint64, _ []byte) ([]byte, error) {
				t.Errorf("node %x was served", from)
				return nil, nil
			}))
			untrustedCfg, untrustedLogs := testConfig(t, 3)
			untrustedCfg.Join = []string{node.self.Gossip}
			c.configure(&untrustedCfg)
			if f, err := sendHello(t, node, untrustedCfg); err == nil {
				t.Errorf("untrusted hello got a response of kind %d", f.kind)
			}
			eventually(t, "the rejection to be logged", func() bool { return logs.hasLine("rejected peer connection", c.reason) }, logs.String)

			untrusted := startNode(t, untrustedCfg)
			self := node.Self()
			if _, err := untrusted.dial(t.Context(), targetOf(node)); err == nil {
				t.Error("dial from untrusted node succeeded")
			}
			if _, err := node.dial(t.Context(), targetOf(untrusted)); err == nil {
				t.Error("dial to untrusted node succeeded")
			}
			eventually(t, "the untrusted node to attempt a join", func() bool {
				return untrustedLogs.hasLine("failed to join node") || untrustedLogs.hasLine("gossip reports node up", self.Node)
			}, untrustedLogs.String)
			if members := node.Members(); len(members) != 1 {
				t.Errorf("unexpected members: %v", members)
			}
			if _, err := untrusted.Call(t.Context(), self.ID, nil); !errors.Is(err, ErrNotSent) {
				t.Errorf("call from untrusted node: got %v, want ErrNotSent", err)
			}
			if _, err := node.Call(t.Context(), untrusted.Self().ID, nil); !errors.Is(err, ErrNotSent) {
				t.Errorf("call to untrusted node: got %v, want ErrNotSent", err)
			}
		})
	}
}

func TestHandshake_RejectsUnsupportedClients(t *testing.T) {
	t.Parallel()
	cfg, logs := testConfig(t, 1)
	cfg.handshakeTimeout = 3 * time.Second
	c := startNode(t, cfg)
	for name, connect := range map[string]func(net.Conn) error{
		"no data":         func(net.Conn) error { return nil },
		"HTTP":            func(nc net.Conn) error { _, err := io.WriteString(nc, "GET / HTTP/1.0\r\n\r\n"); return err },
		"plaintext frame": func(nc net.Conn) error { return writeFrame(nc, frame{kindHello, 0, mustMarshal(selfGreeting(c))}) },
		"TLS without a certificate": func(nc net.Conn) error {
			return tls.Client(nc, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}}).Handshake()
		},
		"TLS 1.2": func(nc net.Conn) error {
			conf := c.credentials.Load().tlsConfig()
			conf.MinVersion = tls.VersionTLS12
			conf.MaxVersion = tls.VersionTLS12
			if err := tls.Client(nc, conf).Handshake(); err == nil {
				t.Error("TLS 1.2 was accepted")
			}
			return nil
		},
		"wrong protocol version": func(nc net.Conn) error {
			conf := c.credentials.Load().tlsConfig()
			conf.NextProtos = []string{"coatcheck-peer/3"}
			conf.VerifyConnection = nil
			if err := tls.Client(nc, conf).Handshake(); err == nil {
				t.Error("wrong protocol version was accepted")
			}
			return nil
		},
		"certificate for another cluster": func(nc net.Conn) error {
			foreign := *c.credentials.Load()
			foreign.cluster = "prod"
			check.Must(t, foreign.deriveCertificates())
			conf := foreign.tlsConfig()
			conf.VerifyConnection = nil
			tc := tls.Client(nc, conf)
			check.Must(t, writeFrame(tc, frame{kindHello, 0, mustMarshal(selfGreeting(c))}))
			if _, err := readFrame(tc, maxGreeting); err == nil {
				t.Error("a certificate for another cluster was accepted")
			}
			return nil
		},
		"no protocol": func(nc net.Conn) error {
			conf := c.credentials.Load().tlsConfig()
			conf.NextProtos = nil
			conf.VerifyConnection = nil
			return tls.Client(nc, conf).Handshake()
		},
	} {
		nc := dialPeerPort(t, c)
		if err := connect(nc); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		nc.SetReadDeadline(time.Now().Add(testTimeout))
		b, err := io.ReadAll(nc)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: connection was not closed", name)
		}
		if strings.Contains(string(b), c.Self().Node) {
			t.Errorf("%s: node ID was disclosed", name)
		}
		nc.Close()
	}
	if n := c.connCount(); n > 0 {
		t.Errorf("got %d connections, want 0", n)
	}
	if !logs.hasLine("rejected peer connection") {
		t.Errorf("rejections were not logged:\n%s", logs)
	}
}

func TestHandshake_NameMustMatchCertificate(t *testing.T) {
	c := startNode(t, func() Config { cfg, _ := testConfig(t, 1); return cfg }())
	g := selfGreeting(c)
	if _, err := decodeGreeting(mustMarshal(g), "web1"); err != nil {
		t.Error(err)
	}
	if _, err := decodeGreeting(mustMarshal(g), "web2"); err == nil || !strings.Contains(err.Error(), "claims to be web1, but its certificate is for web2") {
		t.Errorf("got %v, want a name mismatch", err)
	}
	cfg, _ := testConfig(t, 2)
	if f, err := sendHello(t, c, cfg); err != nil || f.kind != kindWelcome {
		t.Errorf("valid hello: got kind %d, %v; want kindWelcome", f.kind, err)
	}
}

func TestReload_RemovingSecretDisconnectsPeers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(testSecret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	nodes := startCluster(t, 2, func(c *Config) {
		if c.Name == "web1" {
			c.SecretFile = file
		}
	})
	if err := os.WriteFile(file, []byte("short\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := nodes[0].Reload(); !errors.Is(err, ErrSecret) {
		t.Errorf("Reload with a short secret: got %v, want ErrSecret", err)
	}
	awaitFullMesh(t, nodes...) // a failed reload keeps the old secret
	if err := os.WriteFile(file, []byte("a completely different secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := nodes[0].Reload(); err != nil {
		t.Fatal(err)
	}
	for _, c := range nodes {
		eventually(t, c.Self().Name+" to disconnect", func() bool { return c.connCount() == 0 }, func() string { return "still connected" })
	}
}

func TestStart_RejectsInsecureFilePermissions(t *testing.T) {
	dir := newTestCA(t)
	cfg, _ := testConfig(t, 1)
	configureCert(t, &cfg, dir, cfg.ID)
	cfg.SecretFile = filepath.Join(dir, "secret")
	if err := os.WriteFile(cfg.SecretFile, []byte(testSecret), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{cfg.SecretFile, cfg.TLSKey} {
		if err := os.Chmod(path, 0o644); err != nil {
			t.Fatal(err)
		}
		if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "chmod 600") {
			t.Errorf("%s: %v", path, err)
		}
		if err := os.Chmod(path, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	startNode(t, cfg)
}

func TestStart_RejectsInvalidCertificate(t *testing.T) {
	dir := newTestCA(t)
	for want, configure := range map[string]func(*Config){
		`not for a node of cluster "blog"`: func(c *Config) { c.ID = "blog" },
		`for node "web1"`:                  func(c *Config) { c.Name = "web7" },
		"unknown authority":                func(c *Config) { c.TLSCA = filepath.Join(newTestCA(t), caFile) },
		"no PEM certificate found":         func(c *Config) { c.TLSCA = c.TLSKey },
	} {
		cfg, _ := testConfig(t, 1)
		if _, err := os.Stat(filepath.Join(dir, "web1.pem")); err != nil {
			configureCert(t, &cfg, dir, cfg.ID)
		}
		cfg.TLSCA, cfg.TLSCert, cfg.TLSKey = filepath.Join(dir, "ca.pem"), filepath.Join(dir, "web1.pem"), filepath.Join(dir, "web1-key.pem")
		configure(&cfg)
		if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestCertificateExpiry_IncludesTheCAInEveryMode(t *testing.T) {
	dir := newTestCA(t)
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, caFile), filepath.Join(dir, caKeyFile))
	check.Must(t, err)
	for _, mode := range []TLSMode{TLSAccept, TLSPresent, TLSRequire} {
		cfg, logs := testConfig(t, 1)
		cfg.TLSMode = mode
		configureCert(t, &cfg, dir, cfg.ID)
		node := startNode(t, cfg)
		if got := node.CertificateExpiry(); got.IsZero() || !got.Before(ca.Leaf.NotAfter) {
			t.Errorf("mode %d: expiry = %v, want that of the node's certificate", mode, got)
		}

		template := nodeTemplate(cfg.Name, cfg.ID, ca.Leaf.NotBefore, ca.Leaf.NotAfter.AddDate(1, 0, 0))
		der, key, err := issueCertificate(template, ca.Leaf, ca.PrivateKey)
		check.Must(t, err)
		writeKeyPair(t, cfg.TLSCert, der, cfg.TLSKey, key)
		check.Must(t, node.Reload())
		if got := node.CertificateExpiry(); !got.Equal(ca.Leaf.NotAfter) || !logs.hasLine("expires soon") {
			t.Errorf("mode %d: expiry = %v, want the CA's %v, and a warning in:\n%s", mode, got, ca.Leaf.NotAfter, logs)
		}
	}
}

func TestLog_OmitsSecrets(t *testing.T) {
	cfg, logs := testConfig(t, 1)
	node := startNode(t, cfg)
	other, untrustedLogs := testConfig(t, 2)
	other.SecretFile, other.Join = secretFile(t, "some other cluster secret"), []string{node.self.Gossip}
	untrusted := startNode(t, other)
	eventually(t, "the join to fail", func() bool { return untrustedLogs.hasLine("failed to join node") }, untrustedLogs.String)
	untrusted.Close()
	for _, text := range []string{logs.String(), untrustedLogs.String()} {
		for _, secret := range []string{testSecret, "some other cluster secret"} {
			if strings.Contains(text, secret) {
				t.Errorf("log contains a secret:\n%s", text)
			}
		}
	}
	for _, s := range node.credentials.Load().secrets {
		if strings.Contains(logs.String(), string(s.gossipKey)) || s.String() != s.fingerprint {
			t.Error("key leaked through the log or String")
		}
	}
}
