package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

// lifecycle tracks how far the daemon has started, and what must be undone to stop it.
type lifecycle struct {
	loaded    atomic.Bool   // the journal was replayed
	replayed  chan struct{} // closed once loaded is set
	serving   atomic.Bool   // Start has completed
	stopping  atomic.Bool
	failed    chan error
	stopHooks []stopHook
}

// stopHook reverses one step of Start.
type stopHook struct {
	name string
	run  func() error
}

func newLifecycle() *lifecycle {
	return &lifecycle{replayed: make(chan struct{}), failed: make(chan error, 4)}
}

func (l *lifecycle) markLoaded() {
	l.loaded.Store(true)
	close(l.replayed)
}

func (l *lifecycle) onStop(name string, run func() error) {
	l.stopHooks = append(l.stopHooks, stopHook{name: name, run: run})
}

// runComponent runs a component in its own goroutine and reports its error through Failed.
func (l *lifecycle) runComponent(name string, component func() error) {
	go func() {
		if err := component(); err != nil {
			l.failed <- fmt.Errorf("%s: %w", name, err)
		}
	}()
}

// runUntilStop runs a component in its own goroutine, and registers a stop hook that waits for it.
func (l *lifecycle) runUntilStop(name string, component func(context.Context)) {
	stop := startBackground(component)
	l.onStop(name, func() error {
		stop()
		return nil
	})
}

// startBackground runs a component in its own goroutine. stop cancels it and waits for it to exit.
func startBackground(component func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { component(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// runStopHooks runs the hooks in reverse order. It logs all errors, and returns those that mean that
// changes were lost.
func (l *lifecycle) runStopHooks(log *slog.Logger) (lossErr error) {
	for _, hook := range slices.Backward(l.stopHooks) {
		err := hook.run()
		if err != nil {
			log.Error("failed to stop component", "component", hook.name, "error", err)
		}
		if errors.Is(err, journal.ErrNotWritable) {
			lossErr = err
		}
	}
	l.stopHooks = nil
	return lossErr
}
