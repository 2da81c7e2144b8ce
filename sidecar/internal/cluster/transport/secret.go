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
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// ErrSecret is returned when the cluster secret is missing or too short.
var ErrSecret = errors.New("a valid secret is required")

// NewSecret returns a random 256-bit secret, encoded as URL-safe base64.
func NewSecret() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// secret holds the keys derived from a cluster secret. String returns only the fingerprint, so
// formatting a secret does not leak them.
type secret struct {
	gossipKey    []byte
	challengeKey []byte
	caKey        ed25519.PrivateKey
	fingerprint  string
}

func (s secret) String() string { return s.fingerprint }

// deriveKeys expands a secret with HKDF, salted with the cluster ID. The purpose labels are part of
// the protocol: changing one changes the key.
func deriveKeys(text, cluster string) (secret, error) {
	if len(text) < minSecretSize {
		return secret{}, fmt.Errorf("%w: secret is too short (%d bytes, minimum %d); generate one with: coatcheck cluster secret", ErrSecret, len(text), minSecretSize)
	}
	key := func(purpose string, size int) []byte {
		b, err := hkdf.Key(sha256.New, []byte(text), []byte(cluster), "coatcheck cluster, "+purpose, size)
		if err != nil {
			panic("cluster: derive key: " + err.Error()) // only if size is invalid
		}
		return b
	}
	return secret{
		gossipKey:    key("key of gossip", 32),
		challengeKey: key("key of the challenge", 32),
		caKey:        ed25519.NewKeyFromSeed(key("seed of the authority", ed25519.SeedSize)),
		fingerprint:  hex.EncodeToString(key("fingerprint", 4)),
	}, nil
}

func (cfg *Config) readSecret(path string) ([]byte, error) {
	if cfg.ReadSecret != nil {
		return cfg.ReadSecret(path)
	}
	return fsutil.ReadSecret(path)
}

// readSecrets loads the secret file, skipping blank lines, comments and duplicates.
func (cfg *Config) readSecrets() (secrets []secret, err error) {
	b, err := cfg.readSecret(cfg.SecretFile)
	if err != nil {
		return nil, fmt.Errorf("secret file: %w", err)
	}
	var texts []string
	for line := range strings.Lines(string(b)) {
		text := strings.TrimSpace(line)
		if strings.Contains(text, "\r") { // two secrets would become a third
			return nil, fmt.Errorf("secret file %s: %w: a line ends with only a carriage return; use Unix line ends", cfg.SecretFile, ErrSecret)
		}
		if text == "" || text[0] == '#' || slices.Contains(texts, text) {
			continue
		}
		texts = append(texts, text)
		s, err := deriveKeys(text, cfg.ID)
		if err != nil {
			return nil, fmt.Errorf("secret file %s: %w", cfg.SecretFile, err)
		}
		secrets = append(secrets, s)
	}
	if len(secrets) == 0 {
		return nil, fmt.Errorf("secret file %s: %w: the file contains none; generate one with: coatcheck cluster secret", cfg.SecretFile, ErrSecret)
	}
	return secrets, nil
}
