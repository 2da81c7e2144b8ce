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
	"io"
	"io/fs"
	"os"
)

// ErrKey is returned when a file is encrypted with a key that is not in the key file. The file is
// not damaged.
var ErrKey = errors.New("the key is missing")

// Keys are the encryption keys of a journal. The first key encrypts new files. Each file names its
// key, so older files stay readable. A nil *Keys means no encryption.
type Keys struct {
	ids  []keyID
	keys map[keyID][]byte
}

// keyID identifies a key without revealing it.
type keyID [8]byte

var noKey keyID

func (id keyID) String() string { return hex.EncodeToString(id[:]) }

const keySize = 32

// LoadKeys reads a key file: one key a line, as 64 hexadecimal digits. Empty lines and lines that
// begin with # are ignored. The file must belong to root or to the daemon's user, and no other user
// may have access.
func LoadKeys(path string) (*Keys, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	if err := checkKeyFile(info, os.Geteuid()); err != nil {
		return nil, fmt.Errorf("key file %s: %w", path, err)
	}
	b, err := io.ReadAll(f)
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
		if err != nil || len(key) != keySize { // err would quote the key
			return nil, fmt.Errorf("key file %s, line %d: a key is %d hexadecimal digits, as of: openssl rand -hex %d", path, number, 2*keySize, keySize)
		}
		k.add(key)
	}
	if len(k.ids) == 0 {
		return nil, fmt.Errorf("key file %s: it contains no key", path)
	}
	return k, nil
}

// checkKeyFile returns an error if users other than root and own have access to the file. If root
// owns the file, the group may read it: root can give the daemon access by the group or by an
// access list, which shows as the group's rights.
func checkKeyFile(info fs.FileInfo, own int) error {
	others := fs.FileMode(0o077)
	owner := ownerOf(info)
	if owner == 0 && own != 0 {
		others = 0o037
	}
	switch {
	case owner != 0 && owner != own:
		return fmt.Errorf("it belongs to user %d: chown it to root or to the daemon's user (%d)", owner, own)
	case info.Mode()&others != 0:
		return fmt.Errorf("other users may have read it (mode %04o): chmod 600 it, "+
			"and replace its keys", info.Mode().Perm())
	}
	return nil
}

func (k *Keys) add(key []byte) {
	var id keyID
	copy(id[:], derive(key, nil, "coatcheck journal, id of a key", len(id)))
	k.ids = append(k.ids, id)
	k.keys[id] = key
}

// derive makes a key or an id from a key. The result does not reveal the key.
func derive(key, salt []byte, purpose string, size int) []byte {
	b, err := hkdf.Key(sha256.New, key, salt, purpose, size)
	if err != nil {
		panic("journal: derive a key: " + err.Error()) // only for impossible sizes
	}
	return b
}

// current returns the id of the key that encrypts new files.
func (k *Keys) current() keyID {
	if k == nil {
		return noKey
	}
	return k.ids[0]
}

// aead returns the cipher of a file. Each file has its own derived key.
func (k *Keys) aead(h head) (cipher.AEAD, error) {
	if k == nil {
		return nil, fmt.Errorf("%w: the file is encrypted with key %s, and no key file is set (journal.key_file)", ErrKey, h.key)
	}
	key := k.keys[h.key]
	if key == nil {
		return nil, fmt.Errorf("%w: the file is encrypted with key %s, which is not in the key file; add it there, after the first key", ErrKey, h.key)
	}
	block, err := aes.NewCipher(derive(key, h.salt[:], "coatcheck journal, key of a file", keySize))
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}
