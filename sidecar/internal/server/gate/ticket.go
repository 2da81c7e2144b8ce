package gate

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
)

// A ticket is the hexadecimal form of a session key, a nonce and a MAC of both. It names its
// session so that a claim after ClaimTimeout needs no stored state.
const (
	keySize     = 16
	nonceSize   = 8
	macSize     = 16
	payloadSize = keySize + nonceSize
)

// sessionKey is a hash of a cookie value, so tickets do not reveal session IDs.
type sessionKey [keySize]byte

func hashCookie(cookie string) sessionKey {
	sum := sha256.Sum256([]byte(cookie))
	return sessionKey(sum[:keySize])
}

// signer creates and verifies tickets.
type signer struct{ secret []byte }

func newSigner() signer { return signer{secret: []byte(rand.Text())} }

func (s signer) newTicket(key sessionKey) string {
	payload := make([]byte, payloadSize, payloadSize+macSize)
	copy(payload, key[:])
	rand.Read(payload[keySize:]) // never fails
	return s.signPayload(payload)
}

func (s signer) verifyTicket(ticket string) (key sessionKey, ok bool) {
	raw, err := hex.DecodeString(ticket)
	if err != nil || len(raw) != payloadSize+macSize {
		return sessionKey{}, false
	}
	// Comparing the encoded form gives each ticket one spelling, and therefore one slot.
	want := s.signPayload(raw[:payloadSize])
	return sessionKey(raw[:keySize]), hmac.Equal([]byte(ticket), []byte(want))
}

func (s signer) signPayload(payload []byte) string {
	mac := hmac.New(sha256.New, s.secret)
	mac.Write(payload)
	return hex.EncodeToString(append(payload, mac.Sum(nil)[:macSize]...))
}
