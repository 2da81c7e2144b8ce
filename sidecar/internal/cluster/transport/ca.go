package transport

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const (
	caFile    = "ca.pem"
	caKeyFile = "ca-key.pem"

	// maxClockSkew backdates new certificates so that nodes with a slow clock accept them.
	maxClockSkew = time.Hour
)

// CreateCA creates a CA and writes ca.pem and ca-key.pem to dir. It fails if either file
// exists. Every node needs ca.pem. ca-key.pem must stay private because it can issue node
// certificates for any cluster that trusts the CA.
func CreateCA(dir string, now time.Time, lifetime time.Duration) error {
	der, key, err := issueCertificate(caTemplate("coatcheck", now.Add(-maxClockSkew), now.Add(lifetime)), nil, nil)
	if err != nil {
		return err
	}
	return writeKeyPair(filepath.Join(dir, caFile), der, filepath.Join(dir, caKeyFile), key)
}

// issueCertificate generates a key pair and its certificate, which is self-signed if ca is nil.
func issueCertificate(template, ca *x509.Certificate, signer any) (der []byte, key ed25519.PrivateKey, err error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("generate key: %w", err)
	}
	if ca == nil {
		ca = template
		signer = key
	}
	der, err = x509.CreateCertificate(rand.Reader, template, ca, pub, signer)
	if err != nil {
		return nil, nil, fmt.Errorf("create certificate: %w", err)
	}
	return der, key, nil
}

// IssueNodeCertificate issues a node certificate from the CA in dir and writes NAME.pem and
// NAME-key.pem there. It fails if either file exists.
func IssueNodeCertificate(dir, name, cluster string, now time.Time, lifetime time.Duration) error {
	if !ValidName(name) || !ValidName(cluster) {
		return fmt.Errorf("node %q of cluster %q: both names must be %s", name, cluster, NameRule)
	}
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, caFile), filepath.Join(dir, caKeyFile))
	if err != nil {
		return fmt.Errorf("load CA: %w", err)
	}
	if now.Add(lifetime).After(ca.Leaf.NotAfter) {
		return fmt.Errorf("certificate would outlive the CA, which expires on %s", ca.Leaf.NotAfter.Format(time.DateOnly))
	}
	der, key, err := issueCertificate(nodeTemplate(name, cluster, now.Add(-maxClockSkew), now.Add(lifetime)), ca.Leaf, ca.PrivateKey)
	if err != nil {
		return err
	}
	return writeKeyPair(filepath.Join(dir, name+".pem"), der, filepath.Join(dir, name+"-key.pem"), key)
}

// writeKeyPair writes a certificate and its private key. On error it leaves no new file behind.
func writeKeyPair(certPath string, der []byte, keyPath string, key ed25519.PrivateKey) error {
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode private key: %w", err)
	}
	if err := createPEMFile(keyPath, &pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}); err != nil {
		return err
	}
	if err := createPEMFile(certPath, &pem.Block{Type: "CERTIFICATE", Bytes: der}); err != nil {
		os.Remove(keyPath)
		return err
	}
	return nil
}

// createPEMFile writes block to a new file. It fails if path exists.
func createPEMFile(path string, block *pem.Block) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s already exists; refusing to overwrite it", path)
	}
	if err != nil {
		return err
	}
	if err := errors.Join(pem.Encode(f, block), f.Sync(), f.Close()); err != nil {
		os.Remove(path)
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}
