package app

import (
	"fmt"
	"net"

	"github.com/coreos/go-systemd/v22/activation"
	"github.com/coreos/go-systemd/v22/daemon"
)

// inherited maps addresses to the listening sockets that systemd passed.
type inherited map[string]net.Listener

// take returns the socket of an address, or nil.
func (i inherited) take(address string) net.Listener {
	l := i[address]
	delete(i, address)
	return l
}

// inherit takes the sockets that systemd passed (sd_listen_fds(3)). Each socket is used for the
// setting that has its address. systemd keeps the sockets open while the daemon restarts, so new
// clients wait and get no error.
func (a *App) inherit() error {
	listeners, err := activation.Listeners()
	if err != nil {
		return fmt.Errorf("take the sockets that systemd passed: %w", err)
	}
	a.inherited = make(inherited)
	for i, l := range listeners {
		if l == nil {
			return fmt.Errorf("file descriptor %d, which systemd passed, is not a socket that listens for streams: use ListenStream=", 3+i)
		}
		a.inherited[l.Addr().String()] = l
	}
	return nil
}

// disinherit returns an error if systemd passed a socket that no setting names. A client that
// connects to such a socket would wait forever.
func (a *App) disinherit() error {
	for address := range a.inherited {
		return fmt.Errorf("systemd passes a socket for %s, but no setting has this address; set socket, admin, resp, gate.address or a tenant's socket to the value of ListenStream=, or disable the socket unit",
			address)
	}
	return nil
}

// notify sends state to systemd, if the service has Type=notify.
func (a *App) notify(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		a.log.Warn("could not notify systemd", "state", state, "error", err)
	}
}

// watchdog returns a function that resets systemd's watchdog. Without WatchdogSec= the function
// does nothing.
func (a *App) watchdog() func() {
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		a.log.Warn("systemd's watchdog gets no signals: its settings cannot be read", "error", err)
	}
	if err != nil || interval == 0 {
		return func() {}
	}
	return func() { a.notify(daemon.SdNotifyWatchdog) }
}
