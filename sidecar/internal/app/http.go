package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
)

func (a *App) startAdmin() error {
	if a.cfg.Admin.IsZero() {
		return nil
	}
	token, err := admin.ReadToken(a.cfg.AdminTokenFile)
	if err != nil {
		return fmt.Errorf("admin_token_file: %w", err)
	}
	if a.cfg.Admin.Network == "tcp" && token == "" && len(a.tenants.All()) > 1 {
		a.log.Warn("admin endpoint exposes all tenants to every local user; bind admin to a Unix socket",
			"admin", a.cfg.Admin.String())
	}
	handler := admin.New(admin.Config{
		Executor:     a.locker.NewClient(),
		Metrics:      a.registry,
		Ready:        a.ready,
		SafeToStop:   a.checkSafeToStop,
		Status:       a.reporter.report,
		Token:        token,
		SingleTenant: len(a.tenants.All()) == 1,
		Log:          a.log,
	})
	return a.serveAdmin(handler)
}

const maxAdminConnections = 1_000

// stopTimeout bounds each draining step of Stop, such as HTTP shutdown and leadership transfer.
const stopTimeout = 5 * time.Second

// serveAdmin serves h on the admin address until Stop.
func (a *App) serveAdmin(h http.Handler) error {
	const name = "admin"
	listener, err := a.listen(name, a.cfg.Admin, server.SocketPermissions{Mode: adminSocketMode})
	if err != nil {
		return err
	}
	server := newHTTPServer(h, maxAdminConnections, a.log)
	done := make(chan struct{})
	a.runComponent(name, func() error {
		defer close(done)
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	a.onStop(name, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		err := server.Shutdown(ctx)
		if err != nil {
			err = server.Close()
		}
		<-done // if Shutdown won the race with Serve, Serve closes the listener
		return err
	})
	return nil
}

// newHTTPServer returns a server that limits connections, idle time and header size to resist slow
// clients. Excess connections are closed immediately.
func newHTTPServer(h http.Handler, connections int32, log *slog.Logger) *http.Server {
	var open atomic.Int32
	return &http.Server{
		Handler: h,
		ConnState: func(nc net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				if open.Add(1) > connections {
					nc.Close()
				}
			case http.StateClosed, http.StateHijacked:
				open.Add(-1)
			}
		},
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    32 << 10,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
}

// adminSocketMode is owner-only because the admin endpoint exposes all tenants.
const adminSocketMode = 0o600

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

// socketPermissions returns the mode and group of the sockets that clients use.
func (a *App) socketPermissions() server.SocketPermissions {
	return server.SocketPermissions{Mode: a.cfg.SocketMode, Group: a.cfg.SocketGroup}
}

// listen returns the listener for the named setting, preferring one inherited from systemd. perms
// applies only to Unix sockets.
func (a *App) listen(name string, address config.Addr, perms server.SocketPermissions) (l net.Listener, err error) {
	if l = a.inherited.claim(address.Address); l != nil {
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
