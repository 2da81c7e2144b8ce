package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
)

// startPair starts a two-node cluster and returns both nodes and the first node's connection.
func startPair(t *testing.T, configure ...func(*Config)) (from, to *Cluster, co *conn) {
	t.Helper()
	nodes := startCluster(t, 2, configure...)
	return nodes[0], nodes[1], nodes[0].awaitConn(t, nodes[1])
}

// awaitConn waits for an open connection to a peer and returns it.
func (c *Cluster) awaitConn(t *testing.T, to *Cluster) (co *conn) {
	t.Helper()
	eventually(t, "peer connection", func() bool {
		co = c.connTo(to.Self().ID)
		return co != nil && co.ctx.Err() == nil
	}, func() string { return fmt.Sprint(c.Members()) })
	return co
}

func TestCall_FailsOnConnectionLoss(t *testing.T) {
	from, to, co := startPair(t)
	entered := make(chan struct{})
	served := make(chan error, 1)
	to.Handle(requestFunc(func(ctx context.Context, _ uint64, _ []byte) ([]byte, error) {
		close(entered)
		<-ctx.Done()
		served <- ctx.Err()
		return nil, nil
	}))
	failed := make(chan error)
	go func() {
		_, err := co.roundTrip(t.Context(), nil)
		failed <- err
	}()
	<-entered
	co.cancel(errors.New("closed by test"))
	if err := <-failed; !errors.Is(err, ErrNoResponse) || errors.Is(err, ErrRemote) || !strings.Contains(err.Error(), "closed by test") {
		t.Errorf("unexpected result: err = %v", err)
	}
	if err := <-served; !errors.Is(err, context.Canceled) {
		t.Errorf("handler context error = %v, want context.Canceled", err)
	}
	awaitFullMesh(t, from, to) // the nodes reconnect
}

func TestDrain_CompletesInFlightAndRejectsNewRequests(t *testing.T) {
	_, to, co := startPair(t)
	entered, unblock := make(chan struct{}), make(chan struct{})
	to.Handle(requestFunc(func(context.Context, uint64, []byte) ([]byte, error) {
		close(entered)
		<-unblock
		return []byte("served"), nil
	}))
	response := make(chan string)
	go func() {
		b, err := co.roundTrip(t.Context(), nil)
		response <- fmt.Sprint(string(b), err)
	}()
	<-entered
	drained := make(chan struct{})
	go func() {
		to.Drain(t.Context())
		close(drained)
	}()
	eventually(t, "drain to start", to.draining.Load, func() string { return "not draining" })
	if _, err := co.roundTrip(t.Context(), nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("request to draining node: got %v, want ErrNotSent", err)
	}
	select {
	case <-drained:
		t.Error("Drain returned with a request in flight")
	default:
	}
	close(unblock)
	if got := <-response; got != "served<nil>" {
		t.Errorf("in-flight request = %s, want success", got)
	}
	<-drained
}

func TestCall_NotSentWhenQueueFullOrClosed(t *testing.T) {
	_, client, _ := newPipe(t) // the server never reads
	client.limit = minFrame
	full := make([]byte, client.limit)
	const calls = 10
	failed := make(chan error, calls)
	var running sync.WaitGroup
	for range calls {
		running.Go(func() {
			_, err := client.roundTrip(t.Context(), full)
			failed <- err
		})
	}
	if err := <-failed; !errors.Is(err, ErrNotSent) || !errors.Is(err, errQueueFull) {
		t.Errorf("request to a full queue: got %v, want ErrNotSent", err)
	}
	client.cancel(errors.New("closed by test"))
	running.Wait()
	if _, err := client.roundTrip(t.Context(), nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("request after close: got %v, want ErrNotSent", err)
	}
	if n := len(client.calls.pending); n > 0 {
		t.Errorf("leaked %d pending calls", n)
	}
}

func TestSend_PreservesOrder(t *testing.T) {
	from, to, _ := startPair(t)
	got := make(chan uint64, 1000)
	to.Handle(messageFunc(func(_ uint64, _ byte, body []byte) { got <- binary.BigEndian.Uint64(body) }))
	for n := range uint64(1000) {
		from.Send(to.Self().ID, 0, binary.BigEndian.AppendUint64(nil, n))
	}
	for n := range uint64(1000) {
		if g := <-got; g != n {
			t.Fatalf("got message %d, want %d", g, n)
		}
	}
}

func TestHandler_GetsOneBatchPerRead(t *testing.T) {
	_, to, co := startPair(t)
	batches := make(batchCounter, 3)
	to.Handle(batches)
	message := appendFrame(nil, frame{kind: kindMessage, body: []byte("message")})
	co.mu.Lock() // keeps pings out of the incomplete frame
	defer co.mu.Unlock()

	// Three TLS records arrive together, followed by the start of a frame that never ends.
	co.out.mu.Lock()
	co.out.flushing = true
	co.out.mu.Unlock()
	for _, record := range [][]byte{message, message, message, message[:len(message)-1]} {
		if _, err := co.tls.Write(record); err != nil {
			t.Fatal(err)
		}
	}
	co.out.flushBacklog()

	if size := <-batches; size != 3 || co.ctx.Err() != nil {
		t.Errorf("the first batch has %d messages, want 3 on an open connection: %v", size, co.ctx.Err())
	}
}

// batchCounter is a Handler that reports the number of messages in each batch that has any.
type batchCounter chan int

func (c batchCounter) Batch(deliver func(Receiver)) {
	size := 0
	deliver(messageFunc(func(uint64, byte, []byte) { size++ }))
	if size > 0 {
		c <- size
	}
}

// messageFunc adapts a function to a Handler for one-way messages.
type messageFunc func(from uint64, topic byte, body []byte)

func (f messageFunc) Batch(deliver func(Receiver))                             { deliver(f) }
func (messageFunc) Serve(context.Context, uint64, []byte, func([]byte, error)) {}
func (f messageFunc) Receive(from uint64, topic byte, body []byte)             { f(from, topic, body) }

func TestServe_LimitsConcurrentRequests(t *testing.T) {
	const n = 3
	from, to, co := startPair(t)
	to.mu.Lock()
	to.servers[from.Self().ID].inFlight.Store(maxInFlight - n) // leave n free slots
	to.mu.Unlock()
	entered, unblock := make(chan struct{}), make(chan struct{})
	to.Handle(requestFunc(func(context.Context, uint64, []byte) ([]byte, error) {
		entered <- struct{}{}
		<-unblock
		return nil, nil
	}))
	roundTrip := func() error {
		_, err := co.roundTrip(t.Context(), nil)
		return err
	}
	var pending sync.WaitGroup
	for range n {
		pending.Go(func() {
			if err := roundTrip(); err != nil {
				t.Error(err)
			}
		})
		<-entered
	}
	if err := roundTrip(); !errors.Is(err, ErrNotSent) || !strings.Contains(err.Error(), "too many concurrent requests") {
		t.Errorf("unexpected result: err = %v", err)
	}
	close(unblock)
	pending.Wait()
	to.Handle(requestFunc(echo))
	if err := roundTrip(); err != nil {
		t.Errorf("request below the limit: %v", err)
	}
}

func TestCall_DistinguishesSizeAndRemoteErrors(t *testing.T) {
	from, to, _ := startPair(t, func(c *Config) {
		if c.Name == "web2" {
			c.MaxFrame = minFrame // the lower limit applies
		}
	})
	id := to.Self().ID
	to.Handle(requestFunc(func(_ context.Context, _ uint64, body []byte) ([]byte, error) {
		switch string(body) {
		case "fail":
			return nil, fmt.Errorf("injected error: %s", strings.Repeat("x", 2*maxErrorSize))
		case "large":
			return make([]byte, minFrame+1), nil
		}
		return body, nil
	}))
	maxBody := bytes.Repeat([]byte("x"), minFrame)
	if b, err := from.Call(t.Context(), id, maxBody); err != nil || !bytes.Equal(b, maxBody) {
		t.Errorf("request at the size limit: %d bytes, %v", len(b), err)
	}
	if _, err := from.Call(t.Context(), id, append(maxBody, 'x')); !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrTooLarge) {
		t.Errorf("oversized request: got %v, want ErrNotSent and ErrTooLarge", err)
	}
	for _, body := range []string{"fail", "large"} {
		if _, err := from.Call(t.Context(), id, []byte(body)); !errors.Is(err, ErrNoResponse) || !errors.Is(err, ErrRemote) || len(err.Error()) > 2*maxErrorSize {
			t.Errorf("%s: %v", body, err)
		}
	}
	if b, err := from.Call(t.Context(), id, []byte("fine")); err != nil || string(b) != "fine" {
		t.Errorf("request after errors: %q, %v", b, err)
	}
}
