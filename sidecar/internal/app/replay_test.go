package app

import (
	"errors"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/native"
)

// The admin server starts before the replay, and sends its commands through the locker.
func TestReplay_RejectsCommandsUntilComplete(t *testing.T) {
	a := startApp(t, testConfig(t.TempDir()))
	client := a.backend.locker.NewClient()
	for replayed, want := range map[bool]error{false: native.ErrStarting, true: nil} {
		a.loaded.Store(replayed)
		_, err := client.Do(t.Context(), &command.LockForceRelease{Header: command.Header{Key: []byte("k")}})
		if !errors.Is(err, want) {
			t.Errorf("replayed = %v: got %v, want %v", replayed, err, want)
		}
	}
}
