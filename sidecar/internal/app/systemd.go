package app

import (
	"log/slog"

	"github.com/coreos/go-systemd/v22/daemon"
)

// notifySystemd sends state to systemd, if the service has Type=notify.
func notifySystemd(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("failed to notify systemd", "state", state, "error", err)
	}
}

// newWatchdog returns a function that resets systemd's watchdog. Without WatchdogSec= the function
// does nothing.
func newWatchdog(log *slog.Logger) func() {
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		log.Warn("invalid systemd watchdog settings; keepalives are disabled", "error", err)
	}
	if err != nil || interval == 0 {
		return func() {}
	}
	return func() { notifySystemd(log, daemon.SdNotifyWatchdog) }
}
