package app

import (
	"fmt"
	"net"

	"github.com/coreos/go-systemd/v22/activation"
	"github.com/coreos/go-systemd/v22/daemon"
)

// inheritedListeners maps addresses to the listening sockets that systemd passed.
type inheritedListeners map[string]net.Listener

// claim removes and returns the listener for address, or returns nil.
func (i inheritedListeners) claim(address string) net.Listener {
	l := i[address]
	delete(i, address)
	return l
}

// inheritListeners implements socket activation (sd_listen_fds(3)). Listeners are matched to
// settings by address. systemd holds them open across restarts, so new connections queue rather
// than fail.
func (a *App) inheritListeners() error {
	listeners, err := activation.Listeners()
	if err != nil {
		return fmt.Errorf("inherit sockets from systemd: %w", err)
	}
	a.inherited = make(inheritedListeners)
	for i, l := range listeners {
		if l == nil {
			return fmt.Errorf("file descriptor %d from systemd is not a listening stream socket: use ListenStream=", 3+i)
		}
		a.inherited[l.Addr().String()] = l
	}
	return nil
}

// rejectUnusedListeners fails if an inherited socket matches no setting, since its clients would
// hang forever.
func (a *App) rejectUnusedListeners() error {
	for address := range a.inherited {
		return fmt.Errorf("systemd passed a socket for %s, but no setting has this address; set socket, admin, resp or a tenant's socket to the value of ListenStream=, or disable the socket unit",
			address)
	}
	return nil
}

// notify sends state to systemd, if the service has Type=notify.
func (a *App) notify(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		a.log.Warn("failed to notify systemd", "state", state, "error", err)
	}
}

// watchdog returns a function that resets systemd's watchdog. Without WatchdogSec= the function
// does nothing.
func (a *App) watchdog() func() {
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		a.log.Warn("invalid systemd watchdog settings; keepalives are disabled", "error", err)
	}
	if err != nil || interval == 0 {
		return func() {}
	}
	return func() { a.notify(daemon.SdNotifyWatchdog) }
}
