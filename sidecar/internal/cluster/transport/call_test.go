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

// pair returns two hosts and the first one's end of their connection.
func pair(t *testing.T, change ...func(*Config)) (from, to *Cluster, co *conn) {
	t.Helper()
	all := gather(t, 2, change...)
	return all[0], all[1], all[0].own(t, all[1])
}

// own waits for the connection of a host to another.
func (c *Cluster) own(t *testing.T, to *Cluster) (co *conn) {
	t.Helper()
	until(t, "they are connected", func() bool {
		co = c.connTo(to.Self().ID)
		return co != nil && co.ctx.Err() == nil
	}, func() string { return fmt.Sprint(c.Hosts()) })
	return co
}

func TestALostConnectionAnswersAllCalls(t *testing.T) {
	from, to, co := pair(t)
	entered := make(chan struct{})
	served := make(chan error, 1)
	to.Handle(serving(func(ctx context.Context, _ uint64, _ []byte) ([]byte, error) {
		close(entered)
		<-ctx.Done()
		served <- ctx.Err()
		return nil, nil
	}))
	failed := make(chan error)
	go func() {
		_, err := co.ask(t.Context(), nil)
		failed <- err
	}()
	<-entered
	co.end(errors.New("cut by the test"))
	if err := <-failed; !errors.Is(err, ErrNoAnswer) || errors.Is(err, ErrFailed) || !strings.Contains(err.Error(), "cut by the test") {
		t.Errorf("got %v", err)
	}
	if err := <-served; !errors.Is(err, context.Canceled) {
		t.Errorf("the Handler's context: %v", err)
	}
	meshed(t, from, to) // again
}

// TestDrainLeavesNoQuestionOpen: a host that stops answers what it was asked, and refuses the rest.
func TestDrainLeavesNoQuestionOpen(t *testing.T) {
	_, to, co := pair(t)
	entered, leave := make(chan struct{}), make(chan struct{})
	to.Handle(serving(func(context.Context, uint64, []byte) ([]byte, error) {
		close(entered)
		<-leave
		return []byte("served"), nil
	}))
	answer := make(chan string)
	go func() {
		b, err := co.ask(t.Context(), nil)
		answer <- fmt.Sprint(string(b), err)
	}()
	<-entered
	drained := make(chan struct{})
	go func() {
		to.Drain(t.Context())
		close(drained)
	}()
	until(t, "new questions are refused", to.draining.Load, func() string { return "they are not" })
	if _, err := co.ask(t.Context(), nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("a question to a host that stops: %v", err)
	}
	select {
	case <-drained:
		t.Error("Drain does not wait for an answer")
	default:
	}
	close(leave)
	if got := <-answer; got != "served<nil>" {
		t.Errorf("an open question: %s", got)
	}
	<-drained
}

func TestWhatCannotBeWrittenIsNotSent(t *testing.T) {
	_, client, _ := pipe(t) // the other side does not read
	client.limit = minFrame
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	full := make([]byte, client.limit)
	for n := 0; ; n++ {
		_, err := client.ask(ended, full)
		if errors.Is(err, ErrNotSent) && errors.Is(err, errCrowded) {
			break
		}
		if !errors.Is(err, ErrNoAnswer) || n > 10 {
			t.Fatalf("question %d: %v", n, err)
		}
	}
	client.end(errors.New("cut by the test"))
	if _, err := client.ask(t.Context(), nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("after the loss: %v", err)
	}
	if n := len(client.calls.open); n > 0 {
		t.Errorf("%d questions stay open", n)
	}
}

// TestMessagesComeInTheirOrder: this holds for the messages of any sender on one connection.
func TestMessagesComeInTheirOrder(t *testing.T) {
	from, to, _ := pair(t)
	got := make(chan uint64, 1000)
	to.Handle(listening(func(body []byte) { got <- binary.BigEndian.Uint64(body) }))
	for n := range uint64(1000) {
		from.Send(to.Self().ID, binary.BigEndian.AppendUint64(nil, n))
	}
	for n := range uint64(1000) {
		if g := <-got; g != n {
			t.Fatalf("message %d came in place %d", g, n)
		}
	}
}

// listening is a Handler that receives messages.
type listening func(body []byte)

func (listening) Serve(context.Context, uint64, []byte, func([]byte, error)) {}
func (f listening) Receive(_ uint64, body []byte)                            { f(body) }

// TestOnlySoManyQuestionsAreServed: questions are served beside each other, up to a limit.
func TestOnlySoManyQuestionsAreServed(t *testing.T) {
	const n = 3
	from, to, co := pair(t)
	to.mu.Lock()
	to.conns[from.Self().ID].serving.Store(mostServing - n) // others
	to.mu.Unlock()
	entered, leave := make(chan struct{}), make(chan struct{})
	to.Handle(serving(func(context.Context, uint64, []byte) ([]byte, error) {
		entered <- struct{}{}
		<-leave
		return nil, nil
	}))
	ask := func() error {
		_, err := co.ask(t.Context(), nil)
		return err
	}
	var open sync.WaitGroup
	for range n {
		open.Go(func() {
			if err := ask(); err != nil {
				t.Error(err)
			}
		})
		<-entered
	}
	if err := ask(); !errors.Is(err, ErrNotSent) || !strings.Contains(err.Error(), "questions of this peer") {
		t.Errorf("got %v", err)
	}
	close(leave)
	open.Wait()
	to.Handle(serving(echo))
	if err := ask(); err != nil {
		t.Errorf("when there is room again: %v", err)
	}
}

func TestTooLargeAndFailedAreToldApart(t *testing.T) {
	from, to, _ := pair(t, func(c *Config) {
		if c.Name == "web2" {
			c.MaxFrame = minFrame // the smaller one counts
		}
	})
	id := to.Self().ID
	to.Handle(serving(func(_ context.Context, _ uint64, body []byte) ([]byte, error) {
		switch string(body) {
		case "fail":
			return nil, fmt.Errorf("no luck: %s", strings.Repeat("x", 2*maxReason))
		case "large":
			return make([]byte, minFrame+1), nil
		}
		return body, nil
	}))
	whole := bytes.Repeat([]byte("x"), minFrame)
	if b, err := from.Call(t.Context(), id, whole); err != nil || !bytes.Equal(b, whole) {
		t.Errorf("as large as may be: %d bytes, %v", len(b), err)
	}
	if _, err := from.Call(t.Context(), id, append(whole, 'x')); !errors.Is(err, ErrNotSent) || !errors.Is(err, ErrTooLarge) {
		t.Errorf("a byte more: %v", err)
	}
	for _, body := range []string{"fail", "large"} {
		if _, err := from.Call(t.Context(), id, []byte(body)); !errors.Is(err, ErrNoAnswer) || !errors.Is(err, ErrFailed) || len(err.Error()) > 2*maxReason {
			t.Errorf("%s: %v", body, err)
		}
	}
	if b, err := from.Call(t.Context(), id, []byte("fine")); err != nil || string(b) != "fine" {
		t.Errorf("the connection goes on: %q, %v", b, err)
	}
}
