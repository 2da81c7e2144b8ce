package transport

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"
)

// protocol is the version that peers agree on in the TLS handshake. A peer with another version is
// refused there.
const protocol = "coatcheck-peer/5"

// scheme is the scheme of the URI in a node's certificate: coatcheck://CLUSTER/NODE.
const scheme = "coatcheck"

// trust holds this host's certificate and the authorities that it accepts.
type trust struct {
	cluster string
	secrets []secret
	node    string // the name in this host's certificate
	cert    tls.Certificate
	roots   *x509.CertPool
	files   bool // certificates come from files
}

// readTrust reads the secrets and the certificates.
func (cfg *Config) readTrust() (*trust, error) {
	secrets, err := cfg.readSecrets()
	if err != nil {
		return nil, err
	}
	t := &trust{cluster: cfg.ID, secrets: secrets, roots: x509.NewCertPool(), files: cfg.TLSCert != ""}
	if t.files {
		return t, t.readFiles(cfg)
	}
	t.node = cmp.Or(cfg.Name, hostName())
	return t, t.deriveCertificates()
}

// deriveCertificates trusts the authority of each secret. The first authority signs a certificate
// for a new key.
func (t *trust) deriveCertificates() error {
	var first *x509.Certificate
	for _, s := range t.secrets {
		ca, err := s.certificate()
		if err != nil {
			return fmt.Errorf("derive the authority of a secret: %w", err)
		}
		t.roots.AddCert(ca)
		first = cmp.Or(first, ca)
	}
	der, key, err := sign(nodeTemplate(t.node, t.cluster, always, never), first, t.secrets[0].authority)
	t.cert = tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
	return err
}

// Derived certificates are valid as long as the secret, so a wrong clock does not matter.
var (
	always = time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC)
	never  = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)
)

// certificate makes the certificate of the authority that belongs to a secret. Each host makes the
// same one.
func (s secret) certificate() (*x509.Certificate, error) {
	template := authorityTemplate("coatcheck secret "+s.print, always, never)
	template.SerialNumber = big.NewInt(1)
	der, err := x509.CreateCertificate(rand.Reader, template, template, s.authority.Public(), s.authority)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

func authorityTemplate(name string, from, until time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: until,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func nodeTemplate(node, cluster string, from, until time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: node}, NotBefore: from, NotAfter: until,
		URIs:     []*url.URL{{Scheme: scheme, Host: cluster, Path: "/" + node}},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
}

// readFiles reads this host's certificate and the authority, and checks that peers will take the
// one by the other.
func (t *trust) readFiles(cfg *Config) error {
	if _, err := readPrivate(cfg.TLSKey); err != nil {
		return fmt.Errorf("key of the certificate %w", err)
	}
	pem, err := os.ReadFile(cfg.TLSCA)
	if err != nil {
		return fmt.Errorf("certificate authority: %w", err)
	}
	if !t.roots.AppendCertsFromPEM(pem) {
		return fmt.Errorf("certificate authority %s: it contains no certificate", cfg.TLSCA)
	}
	t.cert, err = tls.LoadX509KeyPair(cfg.TLSCert, cfg.TLSKey)
	if err != nil {
		return fmt.Errorf("certificate %s with key %s: %w", cfg.TLSCert, cfg.TLSKey, err)
	}
	chain, err := x509.ParseCertificates(slices.Concat(t.cert.Certificate...))
	if err == nil {
		t.node, err = t.verify(chain)
	}
	if err != nil {
		return fmt.Errorf("certificate %s: the peers would refuse it: %w", cfg.TLSCert, err)
	}
	if cfg.Name != "" && cfg.Name != t.node {
		return fmt.Errorf("certificate %s is for node %q, and this host is named %q", cfg.TLSCert, t.node, cfg.Name)
	}
	return nil
}

// verify checks a chain of certificates. The chain must end at a trusted authority and be
// for a node of the cluster. verify returns the node's name.
func (t *trust) verify(chain []*x509.Certificate) (node string, err error) {
	if len(chain) == 0 {
		return "", errors.New("there is no certificate")
	}
	leaf, between := chain[0], x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	// A node is both client and server, so its certificate must be valid for both.
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth} {
		_, err := leaf.Verify(x509.VerifyOptions{Roots: t.roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{usage}})
		if err != nil {
			return "", err
		}
	}
	return nodeOf(leaf, t.cluster)
}

// nodeOf returns the node's name from a certificate. It returns an error if the certificate is not
// for this cluster.
func nodeOf(c *x509.Certificate, cluster string) (string, error) {
	for _, u := range c.URIs {
		node := strings.TrimPrefix(u.Path, "/")
		if u.Scheme == scheme && u.Host == cluster && ValidName(node) {
			return node, nil
		}
	}
	return "", fmt.Errorf("the certificate of %q is not for a node of cluster %q", c.Subject.CommonName, cluster)
}

// tls returns the TLS configuration. Both sides check each other by the same rule. It replaces Go's
// check of the host name, because a node is known by its cluster and not by its address.
func (t *trust) tls() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{t.cert},
		NextProtos:             []string{protocol},
		SessionTicketsDisabled: true, // each connection must authenticate again
		ClientAuth:             tls.RequireAnyClientCert,
		InsecureSkipVerify:     true, // VerifyConnection does the check
		VerifyConnection: func(c tls.ConnectionState) error {
			_, err := t.proof(c)
			return err
		},
	}
}

// proof returns the node's name from a finished handshake, or an error if the peer must be refused.
func (t *trust) proof(c tls.ConnectionState) (node string, err error) {
	if c.NegotiatedProtocol != protocol {
		return "", fmt.Errorf("the peer does not speak %s", protocol)
	}
	return t.verify(c.PeerCertificates)
}
