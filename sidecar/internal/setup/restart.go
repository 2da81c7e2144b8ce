package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
)

var errInterrupted = errors.New("interrupted")

// restartAsNode returns once the daemon runs with the marker's role. After an error, the caller must revert.
func (h *host) restartAsNode(ctx context.Context) error {
	if h.runsAs(h.marker.Role()) {
		return nil
	}
	if ctx.Err() != nil {
		if isWithdrawn, err := h.withdraw(); isWithdrawn || err != nil {
			return errors.Join(errInterrupted, err)
		}
	}
	if restart := h.service().restart; len(restart) > 0 {
		h.printf("Restarting the daemon.")
		if err := runDetached(restart...); err != nil {
			return err
		}
		return h.awaitStart()
	}
	h.printf("Restart the daemon now. This command waits for it.")
	err := poll(ctx, h.Wait, func() error {
		if _, err := h.checkStarted(); !errors.Is(err, errNotRestarted) {
			return nil
		}
		return errNotRestarted
	})
	if err != nil {
		if isWithdrawn, withdrawErr := h.withdraw(); isWithdrawn || withdrawErr != nil {
			return errors.Join(fmt.Errorf("stopped waiting: %w", err), withdrawErr)
		}
	}
	return h.awaitStart()
}

// withdraw restores the previous settings, unless the daemon may have read the new ones already.
func (h *host) withdraw() (isWithdrawn bool, err error) {
	previous, err := os.ReadFile(h.previousFile())
	if err != nil {
		return false, err
	}
	current, err := os.ReadFile(h.ConfigFile)
	if err != nil {
		return false, err
	}
	if err := h.writeConfig(h.ConfigFile, previous); err != nil {
		return false, err
	}
	// A daemon that still responds in its old role cannot have read them.
	if report, err := h.fetchStatus(); err == nil && roleOf(report) != h.marker.Role() {
		return true, nil
	}
	h.printf("The daemon may be restarting, so this step continues.")
	return false, h.writeConfig(h.ConfigFile, current)
}

var errNotRestarted = errors.New("the daemon has not been restarted")

// startState is what is known of a daemon that should become a node.
type startState int

const (
	startSilent startState = iota
	startReplaying
	startEnded
)

func (h *host) checkStarted() (startState, error) {
	report, err := h.fetchStatus()
	switch {
	case errors.Is(err, errStarting):
		return startReplaying, err
	case err == nil && roleOf(report) == h.marker.Role():
		return startEnded, nil
	}
	if current, readErr := marker.Read(h.cfg.Data); readErr == nil && !current.Kept.IsZero() {
		return startEnded, h.refuseToAbandon(current.Kept)
	}
	if err != nil {
		return startSilent, fmt.Errorf("%w (%w)", errNotRestarted, err)
	}
	return startSilent, errNotRestarted
}

// maxSilence is how long a restarted daemon may take to open its socket. OpenRC does not report a failure.
const maxSilence = 30 * time.Second

// awaitStart cannot be canceled, because the site may be down until the next step.
func (h *host) awaitStart() error {
	for lastResponse := time.Now(); ; time.Sleep(pollInterval) {
		switch state, err := h.checkStarted(); {
		case state == startEnded:
			return err
		case state == startReplaying:
			lastResponse = time.Now()
		case time.Since(lastResponse) > maxSilence:
			return fmt.Errorf("the daemon has not come up as a cluster %s: %w", h.marker.Role(), err)
		}
	}
}
