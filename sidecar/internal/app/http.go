package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
)

func (f *frontend) startAdmin() error {
	if f.cfg.Admin.IsZero() {
		return nil
	}
	token, err := admin.ReadToken(f.cfg.AdminTokenFile)
	if err != nil {
		return fmt.Errorf("admin_token_file: %w", err)
	}
	if f.cfg.Admin.Network == "tcp" && token == "" && len(f.backend.tenants.All()) > 1 {
		f.log.Warn("admin endpoint exposes all tenants to every local user; bind admin to a Unix socket",
			"admin", f.cfg.Admin.String())
	}
	handler := admin.New(admin.Config{
		Executor:     f.backend.locker.NewClient(),
		Metrics:      f.registry,
		Ready:        f.backend.ready,
		SafeToStop:   f.backend.checkSafeToStop,
		Status:       f.reporter.report,
		Token:        token,
		SingleTenant: len(f.backend.tenants.All()) == 1,
		Log:          f.log,
	})
	return f.serveAdmin(handler)
}

const maxAdminConnections = 1_000

// stopTimeout bounds each draining step of Stop, such as HTTP shutdown and leadership transfer.
const stopTimeout = 5 * time.Second

// serveAdmin serves h on the admin address until Stop.
func (f *frontend) serveAdmin(h http.Handler) error {
	const name = "admin"
	listener, err := f.listen(name, f.cfg.Admin, server.SocketPermissions{Mode: adminSocketMode})
	if err != nil {
		return err
	}
	server := newHTTPServer(h, maxAdminConnections, f.log)
	done := make(chan struct{})
	f.runComponent(name, func() error {
		defer close(done)
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	f.onStop(name, func() error {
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
