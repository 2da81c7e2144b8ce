package app

import (
	"fmt"
	"net"
	"os"

	"github.com/coreos/go-systemd/v22/activation"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
)

// inheritedListeners maps addresses to the listening sockets that systemd passed.
type inheritedListeners map[string]net.Listener

// claim removes and returns the listener for address, or returns nil.
func (i inheritedListeners) claim(address string) net.Listener {
	l := i[address]
	delete(i, address)
	return l
}

// fileListener is a listener on a Unix socket. Close also removes the socket's file.
type fileListener struct {
	net.Listener
	path string
}

// Close unlinks the socket before closing it. In the reverse order it could unlink a socket that
// another daemon created in between.
func (l fileListener) Close() error {
	os.Remove(l.path)
	return l.Listener.Close()
}

// listen returns the listener for the named setting, preferring one inherited from systemd. perms
// applies only to Unix sockets.
func (f *frontend) listen(name string, address config.Addr, perms server.SocketPermissions) (l net.Listener, err error) {
	if l = f.inherited.claim(address.Address); l != nil {
		return l, nil
	}
	if address.Network == "unix" {
		if l, err = server.ListenUnix(address.Address, perms); err == nil {
			return fileListener{l, address.Address}, nil
		}
	} else {
		l, err = net.Listen(address.Network, address.Address)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for %s (check the %s setting): %w", name, name, err)
	}
	return l, nil
}

// inheritListeners implements socket activation (sd_listen_fds(3)). Listeners are matched to
// settings by address. systemd holds them open across restarts, so new connections queue rather
// than fail.
func (f *frontend) inheritListeners() error {
	f.inherited = make(inheritedListeners)
	for i, file := range activation.Files(true) {
		// The original descriptor stays open, so that preflight.CheckReload can tell which sockets are systemd's.
		f.onStop("inherited socket", file.Close)
		l, err := net.FileListener(file)
		if err != nil {
			return fmt.Errorf("file descriptor %d from systemd is not a listening stream socket: use ListenStream=", resource.FirstInheritedDescriptor+i)
		}
		f.inherited[l.Addr().String()] = l
	}
	return nil
}

// rejectUnusedListeners fails if an inherited socket matches no setting, since its clients would
// hang forever.
func (f *frontend) rejectUnusedListeners() error {
	for address := range f.inherited {
		return fmt.Errorf("systemd passed a socket for %s, but no setting has this address; %s", address, resource.UnusedListenerAdvice)
	}
	return nil
}
