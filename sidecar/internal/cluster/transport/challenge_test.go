package transport

import (
	"crypto/sha256"
	"io"
	"net"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// dialPeerPort returns a connection that has passed the challenge.
func dialPeerPort(t *testing.T, c *Cluster) net.Conn {
	t.Helper()
	nc, err := net.Dial("tcp", c.Self().Addr)
	check.Must(t, err)
	check.Must(t, runChallenge(t.Context(), nc, testTimeout, c.credentials.Load().challengeListener))
	return nc
}

func TestChallenge_RejectsReflectedAndReplayedProofs(t *testing.T) {
	cfg, logs := testConfig(t, 1)
	c := startNode(t, cfg)
	earlierNonces := make([]byte, 2*nonceSize)
	for _, address := range []string{c.self.Addr, c.self.Gossip} {
		for name, forge := range map[string]func(listenerProof []byte) []byte{
			"reflected": func(listenerProof []byte) []byte { return listenerProof },
			"replayed":  func([]byte) []byte { return c.credentials.Load().secrets[0].proof(dialerRole, earlierNonces) },
		} {
			nc, err := net.Dial("tcp", address)
			check.Must(t, err)
			defer nc.Close()
			// Shorter than the timeouts that would close an admitted connection.
			check.Must(t, nc.SetDeadline(time.Now().Add(gossipTimeout-time.Second)))
			_, err = nc.Write(earlierNonces[:nonceSize])
			check.Must(t, err)
			response := make([]byte, nonceSize+sha256.Size)
			_, err = io.ReadFull(nc, response)
			check.Must(t, err)
			_, err = nc.Write(forge(response[nonceSize:]))
			check.Must(t, err)
			if rest, err := io.ReadAll(nc); err != nil || len(rest) > 0 {
				t.Errorf("%s proof at %s: read %q, %v; want the connection closed", name, address, rest, err)
			}
			copy(earlierNonces[nonceSize:], response)
		}
	}
	eventually(t, "the rejection to be logged", func() bool {
		return logs.hasLine("rejected peer connection", ErrWrongSecret.Error())
	}, logs.String)
}
