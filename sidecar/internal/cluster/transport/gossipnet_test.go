package transport

import (
	"bytes"
	"fmt"
	"io"
	"iter"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// gossipPayload ends the captured messages. Encryption version 0 takes the last byte for the length of
// the padding. Zero leaves the message valid, so it is counted, whereas a panic depends on its length.
var gossipPayload = make([]byte, 32)

// gossipVictim is a node that counts the payloads that memberlist accepts.
type gossipVictim struct {
	gossipDelegate
	accepted atomic.Int64
	barriers chan struct{} // signals every other user message
}

func startGossipVictim(t *testing.T) *gossipVictim {
	v := &gossipVictim{barriers: make(chan struct{}, 1)}
	cfg, _ := testConfig(t, 1)
	cfg.tuneGossip = func(conf *memberlist.Config) {
		v.gossipDelegate = conf.Delegate.(gossipDelegate)
		conf.Delegate = v
		conf.TCPTimeout = testTimeout
		conf.ProbeTimeout = time.Millisecond // the captured ping gets no response
	}
	startNode(t, cfg)
	return v
}

func (*gossipVictim) LocalState(bool) []byte { return gossipPayload }

func (v *gossipVictim) MergeRemoteState([]byte, bool) { v.accepted.Add(1) }

func (v *gossipVictim) NotifyMsg(payload []byte) {
	if bytes.Equal(payload, gossipPayload) {
		v.accepted.Add(1)
		return
	}
	v.barriers <- struct{}{}
}

// sendRequest returns the response once the node has closed the connection. It passes the challenge,
// as a man in the middle does.
func (v *gossipVictim) sendRequest(t *testing.T, request []byte) []byte {
	nc, err := net.Dial("tcp", v.self.Gossip)
	check.Must(t, err)
	defer nc.Close()
	check.Must(t, v.credentials.Load().challengeListener(nc))
	return exchangeMessages(t, nc, request)
}

// sendResponse makes the node join l, and returns its request.
func (v *gossipVictim) sendResponse(t *testing.T, l net.Listener, response []byte) []byte {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = v.memberlist.Join([]string{l.Addr().String()}) // v.accepted has the outcome
	}()
	defer func() { <-done }()
	nc, err := l.Accept()
	check.Must(t, err)
	defer nc.Close()
	check.Must(t, v.credentials.Load().challengeDialer(nc))
	return exchangeMessages(t, nc, response)
}

func exchangeMessages(t *testing.T, nc net.Conn, message []byte) []byte {
	_, err := nc.Write(message)
	check.Must(t, err)
	// A node that rejects the message may reset the connection.
	_ = nc.(*net.TCPConn).CloseWrite()
	received, _ := io.ReadAll(nc)
	return received
}

// checkAcceptsOnlyOriginal knows nothing of memberlist's framing. If an update moves the version,
// either the original is rejected or a mutation is accepted.
func (v *gossipVictim) checkAcceptsOnlyOriginal(t *testing.T, original []byte, send func([]byte)) {
	for description, message := range mutateMessage(original) {
		send(message)
		if v.accepted.Swap(0) != 0 {
			t.Errorf("accepted a message %s", description)
		}
	}
	send(original)
	eventually(t, "the original to be accepted", func() bool { return v.accepted.Swap(0) == 1 },
		func() string { return "rejected; has memberlist changed its framing?" })
}

// mutateMessage truncates and changes a message at each byte, and describes the results.
func mutateMessage(original []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for i, old := range original {
			if !yield(fmt.Sprintf("truncated to %d bytes", i), original[:i]) {
				return
			}
			for _, value := range []byte{0, old + 1, ^old} {
				changed := bytes.Clone(original)
				changed[i] = value
				if value != old && !yield(fmt.Sprintf("with byte %d set to %d", i, value), changed) {
					return
				}
			}
		}
	}
}

func TestGossip_RejectsModifiedStreams(t *testing.T) {
	t.Parallel()
	v := startGossipVictim(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check.Must(t, err)
	defer l.Close()
	request := v.sendResponse(t, l, nil)
	response := v.sendRequest(t, request)
	if v.accepted.Swap(0) != 1 {
		t.Fatal("rejected an unmodified request; has memberlist changed its framing?")
	}
	t.Run("request", func(t *testing.T) {
		v.checkAcceptsOnlyOriginal(t, request, func(message []byte) { v.sendRequest(t, message) })
	})
	t.Run("response", func(t *testing.T) {
		v.checkAcceptsOnlyOriginal(t, response, func(message []byte) { v.sendResponse(t, l, message) })
	})
}

func TestGossip_RejectsModifiedPackets(t *testing.T) {
	t.Parallel()
	v := startGossipVictim(t)
	nc, err := net.Dial("udp", v.self.Gossip)
	check.Must(t, err)
	defer nc.Close()
	capture := func() []byte {
		nc.SetReadDeadline(time.Now().Add(testTimeout))
		buffer := make([]byte, maxGossipPacket)
		size, err := nc.Read(buffer)
		check.Must(t, err)
		return buffer[:size]
	}
	captureUserMessage := func(payload []byte) []byte {
		check.Must(t, v.memberlist.SendToAddress(memberlist.Address{Addr: nc.LocalAddr().String()}, payload))
		return capture()
	}
	barrier := captureUserMessage([]byte("barrier"))
	send := func(message []byte) {
		for _, packet := range [][]byte{message, barrier} {
			_, err := nc.Write(packet)
			check.Must(t, err)
		}
		select {
		case <-v.barriers:
		case <-time.After(testTimeout):
			t.Fatal("rejected an unmodified packet; has memberlist changed its framing?")
		}
	}
	v.checkAcceptsOnlyOriginal(t, captureUserMessage(gossipPayload), send)

	// These must not cause a panic. As version 0, the second has more padding than content.
	_, _ = v.memberlist.Ping("peer", nc.LocalAddr()) // times out
	ping := capture()
	for _, original := range [][]byte{ping, captureUserMessage(bytes.Repeat([]byte{255}, 32))} {
		for _, message := range mutateMessage(original) {
			send(message)
		}
	}
}

func TestGossipStream_ChecksVersionAcrossReads(t *testing.T) {
	for _, version := range []byte{0, encryptionVersion} {
		message := []byte{9, 9, 9, 9, 9, version, 9, 9}
		for split := range message {
			s := newGossipStream(nil, streamHeaderSize)
			s.limited.R = io.MultiReader(bytes.NewReader(message[:split]), bytes.NewReader(message[split:]))
			got, err := io.ReadAll(s)
			isAccepted := len(got) > streamHeaderSize
			if isAccepted != (version == encryptionVersion) || isAccepted != (err == nil) {
				t.Errorf("version %d, split at %d: got %v, %v", version, split, got, err)
			}
		}
	}
}
