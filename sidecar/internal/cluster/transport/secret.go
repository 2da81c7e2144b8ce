package transport

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
)

// ErrSecret is returned when no usable secret is configured.
var ErrSecret = errors.New("a secret is needed")

// NewSecret makes a secret that cannot be guessed.
func NewSecret() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// secret holds the keys that are derived from a cluster's secret. It prints as its fingerprint.
type secret struct {
	gossipKey []byte
	authority ed25519.PrivateKey
	print     string
}

func (s secret) String() string { return s.print }

// derive derives the keys from a secret. Each cluster gets different keys.
func derive(text, cluster string) (secret, error) {
	if len(text) < minSecret {
		return secret{}, fmt.Errorf("%w: one of %d bytes is too short, it must have %d or more; make one with: coatcheck cluster secret", ErrSecret, len(text), minSecret)
	}
	key := func(purpose string, size int) []byte {
		b, err := hkdf.Key(sha256.New, []byte(text), []byte(cluster), "coatcheck cluster, "+purpose, size)
		if err != nil {
			panic("cluster: derive a key: " + err.Error()) // only for impossible sizes
		}
		return b
	}
	return secret{
		gossipKey: key("key of gossip", 32),
		authority: ed25519.NewKeyFromSeed(key("seed of the authority", ed25519.SeedSize)),
		print:     hex.EncodeToString(key("fingerprint", 4)),
	}, nil
}

// readSecrets derives the keys of the secrets in the file. It skips duplicates.
func (cfg *Config) readSecrets() (all []secret, err error) {
	b, err := readPrivate(cfg.SecretFile)
	if err != nil {
		return nil, fmt.Errorf("secret file: %w", err)
	}
	var texts []string
	for line := range strings.Lines(string(b)) {
		text := strings.TrimSpace(line)
		if text == "" || text[0] == '#' || slices.Contains(texts, text) {
			continue
		}
		texts = append(texts, text)
		s, err := derive(text, cfg.ID)
		if err != nil {
			return nil, fmt.Errorf("secrets %s: %w", cfg.SecretFile, err)
		}
		all = append(all, s)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("secrets %s: %w: none is given; make one with: coatcheck cluster secret", cfg.SecretFile, ErrSecret)
	}
	return all, nil
}

// readPrivate reads a file. It returns an error if other users have access to it.
func readPrivate(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Mode()&0o077 != 0 {
		return nil, fmt.Errorf("%s: other users may have read it (mode %04o): chmod 600 it, and replace the secret", path, info.Mode()&fs.ModePerm)
	}
	return os.ReadFile(path)
}
