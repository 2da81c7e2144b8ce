package transport

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// protocol is the ALPN identifier. A peer with a different version fails the TLS handshake.
const protocol = "coatcheck-peer/7"

// scheme is used in the URI SAN of node certificates: coatcheck://CLUSTER/NODE.
const scheme = "coatcheck"

// TLSMode is a step from certificates that are derived from the secret to those of a CA. Nodes at
// adjacent steps accept each other.
type TLSMode uint8

// The steps, last one first.
const (
	TLSRequire TLSMode = iota // present and accept only certificates of the CA
	TLSPresent                // present the CA's certificate, and accept both kinds
	TLSAccept                 // present the derived certificate, and accept both kinds
)

// credentials holds the local certificate, the trusted CAs and the secrets. It is immutable once
// loaded.
type credentials struct {
	cluster   string
	secrets   []secret
	node      string // node name in cert
	cert      tls.Certificate
	roots     *x509.CertPool
	fromFiles bool      // cert was not derived from the secrets
	expiry    time.Time // see Cluster.CertificateExpiry
}

// loadCredentials reads the secrets, then loads or derives the certificates.
func (cfg *Config) loadCredentials() (*credentials, error) {
	secrets, err := cfg.readSecrets()
	if err != nil {
		return nil, err
	}
	cr := &credentials{cluster: cfg.ID, secrets: secrets, roots: x509.NewCertPool(), fromFiles: cfg.TLSCert != ""}
	if !cr.fromFiles {
		cr.node = cmp.Or(cfg.Name, DefaultNodeName())
		return cr, cr.deriveCertificates()
	}
	if err := cr.loadCertificates(cfg); err != nil || cfg.TLSMode == TLSRequire {
		return cr, err
	}
	issued := cr.cert
	if err := cr.deriveCertificates(); err != nil {
		return nil, err
	}
	if cr.fromFiles = cfg.TLSMode == TLSPresent; cr.fromFiles {
		cr.cert = issued
	}
	return cr, nil
}

// deriveCertificates trusts the CA derived from each secret and issues the local certificate from
// the primary secret's CA.
func (cr *credentials) deriveCertificates() error {
	var primaryCA *x509.Certificate
	for _, s := range cr.secrets {
		ca, err := s.caCertificate()
		if err != nil {
			return fmt.Errorf("derive CA from secret: %w", err)
		}
		cr.roots.AddCert(ca)
		primaryCA = cmp.Or(primaryCA, ca)
	}
	der, key, err := issueCertificate(nodeTemplate(cr.node, cr.cluster, derivedNotBefore, derivedNotAfter), primaryCA, cr.secrets[0].caKey)
	cr.cert = tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
	return err
}

// issueCertificate generates a key pair and its certificate.
func issueCertificate(template, ca *x509.Certificate, caKey any) (der []byte, key ed25519.PrivateKey, err error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("generate key: %w", err)
	}
	der, err = x509.CreateCertificate(rand.Reader, template, ca, pub, caKey)
	if err != nil {
		return nil, nil, fmt.Errorf("create certificate: %w", err)
	}
	return der, key, nil
}

// Derived certificates never expire, which makes them immune to clock errors.
var (
	derivedNotBefore = time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC)
	derivedNotAfter  = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)
)

// caCertificate returns the CA certificate for s. It is identical on every node.
func (s secret) caCertificate() (*x509.Certificate, error) {
	template := caTemplate("coatcheck secret "+s.fingerprint, derivedNotBefore, derivedNotAfter)
	template.SerialNumber = big.NewInt(1)
	der, err := x509.CreateCertificate(rand.Reader, template, template, s.caKey.Public(), s.caKey)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

func caTemplate(name string, notBefore, notAfter time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: notBefore, NotAfter: notAfter,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func nodeTemplate(node, cluster string, notBefore, notAfter time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: node}, NotBefore: notBefore, NotAfter: notAfter,
		URIs:     []*url.URL{{Scheme: scheme, Host: cluster, Path: "/" + node}},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
}

// loadCertificates loads the configured certificate and CA, and verifies the certificate as a peer
// would so that misconfiguration is reported early.
func (cr *credentials) loadCertificates(cfg *Config) error {
	key, err := cfg.readSecret(cfg.TLSKey)
	if err != nil {
		return fmt.Errorf("TLS private key: %w", err)
	}
	pem, err := fsutil.ReadFile(cfg.TLSCA, fsutil.MaxSecretBytes)
	if err != nil {
		return fmt.Errorf("certificate authority: %w", err)
	}
	if !cr.roots.AppendCertsFromPEM(pem) {
		return fmt.Errorf("certificate authority %s: no PEM certificate found", cfg.TLSCA)
	}
	certificate, err := fsutil.ReadFile(cfg.TLSCert, fsutil.MaxSecretBytes)
	if err == nil {
		cr.cert, err = tls.X509KeyPair(certificate, key)
	}
	if err != nil {
		return fmt.Errorf("certificate %s with key %s: %w", cfg.TLSCert, cfg.TLSKey, err)
	}
	chain, err := x509.ParseCertificates(slices.Concat(cr.cert.Certificate...))
	if err == nil {
		cr.node, cr.expiry, err = cr.verifyChain(chain)
	}
	if err != nil {
		return fmt.Errorf("certificate %s would be rejected by peers: %w", cfg.TLSCert, err)
	}
	if cfg.Name != "" && cfg.Name != cr.node {
		return fmt.Errorf("certificate %s is for node %q, but this node is named %q", cfg.TLSCert, cr.node, cfg.Name)
	}
	return nil
}

// verifyChain checks that chain leads to a trusted CA and identifies a node of this cluster. It
// returns the node name, and the time until which the check succeeds.
func (cr *credentials) verifyChain(chain []*x509.Certificate) (node string, expiry time.Time, err error) {
	if len(chain) == 0 {
		return "", time.Time{}, errors.New("no certificate presented")
	}
	leaf := chain[0]
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	var paths [][]*x509.Certificate
	// A node is both client and server, so its certificate must be valid for both.
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth} {
		paths, err = leaf.Verify(x509.VerifyOptions{Roots: cr.roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{usage}})
		if err != nil {
			return "", time.Time{}, err
		}
	}
	node, err = nodeNameFromCert(leaf, cr.cluster)
	return node, findExpiry(paths), err
}

// findExpiry returns when the last path to a trusted CA expires, which it does with any of its
// certificates. There are several paths while a CA is being renewed.
func findExpiry(paths [][]*x509.Certificate) (expiry time.Time) {
	for _, path := range paths {
		earliest := slices.MinFunc(path, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if earliest.NotAfter.After(expiry) {
			expiry = earliest.NotAfter
		}
	}
	return expiry
}

// nodeNameFromCert returns the node name from the certificate's URI SAN for the given cluster.
func nodeNameFromCert(c *x509.Certificate, cluster string) (string, error) {
	for _, u := range c.URIs {
		node := strings.TrimPrefix(u.Path, "/")
		if u.Scheme == scheme && u.Host == cluster && ValidName(node) {
			return node, nil
		}
	}
	return "", fmt.Errorf("certificate %q is not for a node of cluster %q", c.Subject.CommonName, cluster)
}

// tlsConfig returns the mutual TLS configuration for both clients and servers. It replaces hostname
// verification because nodes are identified by cluster membership, not by address.
func (cr *credentials) tlsConfig() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{cr.cert},
		NextProtos:             []string{protocol},
		SessionTicketsDisabled: true, // force full authentication on every connection
		ClientAuth:             tls.RequireAnyClientCert,
		InsecureSkipVerify:     true, // replaced by VerifyConnection
		VerifyConnection: func(c tls.ConnectionState) error {
			_, err := cr.authenticate(c)
			return err
		},
	}
}

// authenticate verifies the peer's protocol version and certificate, and returns its node name.
func (cr *credentials) authenticate(c tls.ConnectionState) (node string, err error) {
	if c.NegotiatedProtocol != protocol {
		return "", fmt.Errorf("peer does not support protocol %s", protocol)
	}
	node, _, err = cr.verifyChain(c.PeerCertificates)
	if _, isUntrusted := errors.AsType[x509.UnknownAuthorityError](err); isUntrusted {
		err = fmt.Errorf("%w; compare cluster.tls_ca, or use cluster.tls_mode to introduce certificates", err)
	}
	return node, err
}
