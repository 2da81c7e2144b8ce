package journal

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// ErrMissingKey is returned when a file is intact but encrypted with a key that is not in the
// key file.
var ErrMissingKey = errors.New("missing encryption key")

// Keys is a key ring. The first key encrypts new files, and the others keep older files readable.
// A nil *Keys disables encryption.
type Keys struct {
	ids  []keyID
	keys map[keyID][]byte
}

// keyID identifies a key without revealing it.
type keyID [8]byte

var noKey keyID

func (id keyID) String() string { return hex.EncodeToString(id[:]) }

const keySize = 32

// LoadKeys reads a file with one key of 64 hexadecimal digits per line. Blank lines and lines
// starting with # are ignored. The file must satisfy fsutil.ReadSecret.
func LoadKeys(path string) (*Keys, error) { return loadKeys(path, fsutil.ReadSecret) }

// LoadKeysAsOperator is like LoadKeys, for a command that may run as root.
func LoadKeysAsOperator(path string) (*Keys, error) {
	return loadKeys(path, fsutil.ReadSecretAsOperator)
}

func loadKeys(path string, readSecret func(string) ([]byte, error)) (*Keys, error) {
	b, err := readSecret(path)
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	k := &Keys{keys: make(map[keyID][]byte)}
	number := 0
	for line := range bytes.Lines(b) {
		number++
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		key, err := hex.DecodeString(string(line))
		if err != nil || len(key) != keySize { // do not wrap err: it quotes part of the key
			return nil, fmt.Errorf("key file %s, line %d: expected %d hexadecimal digits; generate a key with: openssl rand -hex %d", path, number, 2*keySize, keySize)
		}
		k.add(key)
	}
	if len(k.ids) == 0 {
		return nil, fmt.Errorf("key file %s contains no key", path)
	}
	return k, nil
}

func (k *Keys) add(key []byte) {
	var id keyID
	copy(id[:], derive(key, nil, "coatcheck journal, id of a key", len(id)))
	k.ids = append(k.ids, id)
	k.keys[id] = key
}

// derive runs HKDF-SHA256. The purpose strings are part of the file format.
func derive(key, salt []byte, purpose string, size int) []byte {
	b, err := hkdf.Key(sha256.New, key, salt, purpose, size)
	if err != nil {
		panic("journal: derive a key: " + err.Error()) // size exceeds the HKDF limit
	}
	return b
}

// currentID returns the ID of the key that encrypts new files.
func (k *Keys) currentID() keyID {
	if k == nil {
		return noKey
	}
	return k.ids[0]
}

// newCipher returns the cipher for a file, keyed by the file's salt.
func (k *Keys) newCipher(h header) (cipher.AEAD, error) {
	if k == nil {
		return nil, fmt.Errorf("%w: the file is encrypted with key %s, and no key file is set (journal.key_file)", ErrMissingKey, h.key)
	}
	key := k.keys[h.key]
	if key == nil {
		return nil, fmt.Errorf("%w: the file is encrypted with key %s, which is not in the key file; add it there, after the first key", ErrMissingKey, h.key)
	}
	block, err := aes.NewCipher(derive(key, h.salt[:], "coatcheck journal, key of a file", keySize))
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}
