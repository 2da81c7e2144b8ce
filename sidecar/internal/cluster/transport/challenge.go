package transport

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/admission"
)

// Every TCP connection, for gossip or between peers, starts with a challenge in which both sides
// prove that they have the secret. It only protects resources: TLS and memberlist buffer large
// messages before they authenticate them, whereas the challenge needs a few bytes and one HMAC.
//
//	dialer                 listener
//	nonce           ->
//	               <-      nonce, proof
//	proof           ->
//
// The format must not depend on the protocol version, so that the next step can report a mismatch.

const (
	nonceSize = 16 // bytes

	// The roles keep a listener's proof, which anybody can obtain, from being reflected.
	dialerRole   = "dialer"
	listenerRole = "listener"

	// maxUnauthenticated limits the connections in each step of a handshake. It leaves room for every
	// agent of a large cluster to reconnect at once.
	maxUnauthenticated = 2048

	acceptBackoff = 100 * time.Millisecond
)

// ErrWrongSecret is returned when a peer fails the challenge.
var ErrWrongSecret = errors.New("the peer has another secret or cluster ID")

func (s secret) proof(role string, nonces []byte) []byte {
	mac := hmac.New(sha256.New, s.challengeKey)
	mac.Write([]byte(role))
	mac.Write(nonces)
	return mac.Sum(nil)
}

// verifyProof accepts the proof of any secret, which allows a rolling rotation.
func (cr *credentials) verifyProof(proof []byte, role string, nonces []byte) error {
	if !slices.ContainsFunc(cr.secrets, func(s secret) bool { return hmac.Equal(proof, s.proof(role, nonces)) }) {
		return ErrWrongSecret
	}
	return nil
}

// challengeListener performs the dialer's side of the challenge.
func (cr *credentials) challengeListener(nc net.Conn) error {
	var received [2*nonceSize + sha256.Size]byte
	nonces, proof := received[:2*nonceSize], received[2*nonceSize:]
	_, _ = rand.Read(nonces[:nonceSize]) // never fails
	if _, err := nc.Write(nonces[:nonceSize]); err != nil {
		return err
	}
	if _, err := io.ReadFull(nc, received[nonceSize:]); err != nil {
		return err
	}
	// The proof is sent in any case, so that a mismatch is logged on both sides.
	_, err := nc.Write(cr.secrets[0].proof(dialerRole, nonces))
	return cmp.Or(cr.verifyProof(proof, listenerRole, nonces), err)
}

// challengeDialer performs the listener's side of the challenge.
func (cr *credentials) challengeDialer(nc net.Conn) error {
	var nonces [2 * nonceSize]byte
	if _, err := io.ReadFull(nc, nonces[:nonceSize]); err != nil {
		return err
	}
	_, _ = rand.Read(nonces[nonceSize:]) // never fails
	if _, err := nc.Write(slices.Concat(nonces[nonceSize:], cr.secrets[0].proof(listenerRole, nonces[:]))); err != nil {
		return err
	}
	var proof [sha256.Size]byte
	if _, err := io.ReadFull(nc, proof[:]); err != nil {
		return err
	}
	return cr.verifyProof(proof[:], dialerRole, nonces[:])
}

// runChallenge runs one side of the challenge. It closes nc on error, or if ctx is done first.
func runChallenge(ctx context.Context, nc net.Conn, timeout time.Duration, side func(net.Conn) error) error {
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	defer stop()
	nc.SetDeadline(time.Now().Add(timeout))
	if err := side(nc); err != nil {
		nc.Close()
		return fmt.Errorf("challenge: %w", err)
	}
	return nil
}

// acceptLoop accepts connections until l is closed. It calls serve, in a new goroutine, for those
// that pass the challenge.
func (c *Cluster) acceptLoop(ctx context.Context, l net.Listener, serve func(net.Conn)) {
	challenged := admission.NewConnQueue(maxUnauthenticated)
	for {
		nc, err := l.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			c.limitedLog.Warn("failed to accept peer connection", "error", err)
			sleep(ctx, acceptBackoff) // typically out of file descriptors
			continue
		}
		challenged.Add(nc, nc.RemoteAddr())
		c.running.Go(func() {
			err := runChallenge(ctx, nc, c.handshakeTimeout(), c.credentials.Load().challengeDialer)
			challenged.Remove(nc)
			if err != nil {
				c.logFailedHandshake(ctx, nc, err)
				return
			}
			serve(nc)
		})
	}
}

func (c *Cluster) logFailedHandshake(ctx context.Context, nc net.Conn, err error) {
	switch {
	case errors.Is(err, io.EOF): // a TCP probe, or a peer that is connected already
		c.limitedLog.Debug("peer left during the handshake", "from", nc.RemoteAddr().String())
	case ctx.Err() == nil:
		c.limitedLog.Warn("rejected peer connection", "from", nc.RemoteAddr().String(), "reason", err)
	}
}
