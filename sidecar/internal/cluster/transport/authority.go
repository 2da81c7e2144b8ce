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
	authorityFile    = "ca.pem"
	authorityKeyFile = "ca-key.pem"

	// clockSlack is how far the clock of another host may be behind, so that it still accepts a new
	// certificate.
	clockSlack = time.Hour
)

// MakeAuthority makes a certificate authority in a directory: ca.pem and ca-key.pem. Copy ca.pem to
// every host. Keep ca-key.pem secret: with it, anybody can make nodes of any cluster that trusts
// the authority. MakeAuthority overwrites nothing.
func MakeAuthority(dir string, now time.Time, lifetime time.Duration) error {
	der, key, err := sign(authorityTemplate("coatcheck", now.Add(-clockSlack), now.Add(lifetime)), nil, nil)
	if err != nil {
		return err
	}
	return writePair(filepath.Join(dir, authorityFile), der, filepath.Join(dir, authorityKeyFile), key)
}

// sign makes a key and a certificate for it. Without an authority, the key signs itself.
func sign(template, authority *x509.Certificate, signer any) (der []byte, key ed25519.PrivateKey, err error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("make a key: %w", err)
	}
	if authority == nil {
		authority, signer = template, key
	}
	der, err = x509.CreateCertificate(rand.Reader, template, authority, pub, signer)
	if err != nil {
		return nil, nil, fmt.Errorf("make a certificate: %w", err)
	}
	return der, key, nil
}

// MakeNode makes a certificate for a node of a cluster: NAME.pem and NAME-key.pem. It uses the
// authority in the same directory. It overwrites nothing.
func MakeNode(dir, name, cluster string, now time.Time, lifetime time.Duration) error {
	if !ValidName(name) || !ValidName(cluster) {
		return fmt.Errorf("node %q of cluster %q: both names must be %s", name, cluster, NameRule)
	}
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, authorityFile), filepath.Join(dir, authorityKeyFile))
	if err != nil {
		return fmt.Errorf("read the authority: %w", err)
	}
	if now.Add(lifetime).After(ca.Leaf.NotAfter) {
		return fmt.Errorf("the authority ends on %s, before the certificate would", ca.Leaf.NotAfter.Format(time.DateOnly))
	}
	der, key, err := sign(nodeTemplate(name, cluster, now.Add(-clockSlack), now.Add(lifetime)), ca.Leaf, ca.PrivateKey)
	if err != nil {
		return err
	}
	return writePair(filepath.Join(dir, name+".pem"), der, filepath.Join(dir, name+"-key.pem"), key)
}

// writePair writes a certificate and its key, both or none.
func writePair(certPath string, der []byte, keyPath string, key ed25519.PrivateKey) error {
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode a key: %w", err)
	}
	if err := writeNew(keyPath, &pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}); err != nil {
		return err
	}
	if err := writeNew(certPath, &pem.Block{Type: "CERTIFICATE", Bytes: der}); err != nil {
		os.Remove(keyPath)
		return err
	}
	return nil
}

// writeNew writes a file that must not exist.
func writeNew(path string, block *pem.Block) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s exists, and is not overwritten", path)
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
