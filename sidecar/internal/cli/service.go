package cli

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

func runSystemctl(ctx context.Context, args ...string) error {
	return exec.CommandContext(ctx, "systemctl", append(args, "coatcheck.service")...).Run()
}

// loadStagedBackup restarts the systemd service, if it is running, to load the backup that is staged
// in its data directory. If the service could not start with the backup, for example because it
// lacks the key, the backup is discarded instead.
func loadStagedBackup(ctx context.Context) error {
	if isActive := runSystemctl(ctx, "is-active", "--quiet") == nil; !isActive {
		return nil
	}
	if err := runSystemctl(ctx, "reload"); err != nil {
		err = fmt.Errorf("the service cannot start with this backup, so it was not restored (see journalctl -u coatcheck): %w", err)
		return errors.Join(err, journal.DiscardStagedBackup(config.PackagedDataDir))
	}
	// A reload returns once it has signaled the old daemon, which has TimeoutStopSec= to exit.
	const installTimeout = 90 * time.Second
	for deadline := time.Now().Add(installTimeout); journal.HasStagedBackup(config.PackagedDataDir); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			return errors.New("the service has not loaded the backup; see journalctl -u coatcheck")
		}
	}
	if err := runSystemctl(ctx, "start"); err != nil { // waits for the replay
		return fmt.Errorf("start the service (see journalctl -u coatcheck): %w", err)
	}
	return nil
}
