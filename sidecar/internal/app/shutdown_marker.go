package app

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// markerState is the state that a shutdownMarker persists.
type markerState string

const (
	// markerRunning means that the journal is complete unless the machine has rebooted since.
	markerRunning markerState = "running"
	// markerUnclean means that the journal may lack acknowledged entries. It survives restarts
	// until every replica has recovered.
	markerUnclean markerState = "unclean"
	// markerStopped means that the journal was synced and closed.
	markerStopped markerState = "stopped"
)

// shutdownMarker is a file that detects unclean shutdowns. A power failure can lose the unsynced
// tail of the journal, and the cluster must then stop relying on this node's acknowledgments. It is
// safe for concurrent use.
type shutdownMarker struct {
	path   string
	bootID string // empty if unknown

	mu    sync.Mutex
	state markerState // empty until markStarted succeeds
}

// markStarted records a new run and reports whether the journal may be incomplete. It must succeed
// before this node acknowledges any entry; otherwise a power failure would look like a clean
// shutdown.
func (m *shutdownMarker) markStarted() (unclean bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	content, err := os.ReadFile(m.path)
	firstRun := errors.Is(err, fs.ErrNotExist)
	if err != nil && !firstRun {
		return false, fmt.Errorf("read shutdown marker: %w", err)
	}
	text, bootID, _ := strings.Cut(strings.TrimSpace(string(content)), " ")
	previous := markerState(text)
	next := markerUnclean
	sameBoot := bootID != "" && bootID == m.bootID
	if firstRun || previous == markerStopped || previous == markerRunning && sameBoot {
		next = markerRunning
	}
	if err := m.write(next); err != nil {
		return false, err
	}
	m.state = next
	return next == markerUnclean, nil
}

func (m *shutdownMarker) isUnclean() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state == markerUnclean
}

// markRecovered records that every replica has recovered from an unclean shutdown.
func (m *shutdownMarker) markRecovered() error { return m.transition(markerUnclean, markerRunning) }

// markStopped records a clean shutdown, unless recovery from an unclean one is still in progress.
func (m *shutdownMarker) markStopped() error { return m.transition(markerRunning, markerStopped) }

// transition is a compare-and-swap on the state. A failed write needs no retry: the file keeps the
// more cautious state, which at worst causes an unnecessary snapshot transfer.
func (m *shutdownMarker) transition(from, to markerState) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.state != from {
		return nil
	}
	m.state = to
	return m.write(to)
}

// write overwrites the marker in place, which works on a full disk. The file is smaller than a
// sector, and contents that are torn nonetheless count as an unclean shutdown.
func (m *shutdownMarker) write(state markerState) error {
	content := fmt.Appendf(nil, "%s %s\n", state, m.bootID)
	f, err := os.OpenFile(m.path, os.O_WRONLY|syscall.O_NOFOLLOW, 0)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = fsutil.WriteFile(m.path, content)
	case err == nil:
		_, err = f.Write(content)
		err = errors.Join(err, f.Truncate(int64(len(content))), f.Sync(), f.Close())
	}
	if err != nil {
		return fmt.Errorf("update shutdown marker: %w", err)
	}
	return nil
}
