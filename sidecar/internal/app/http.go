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
	"github.com/coatcheck/coatcheck/sidecar/internal/server/gate"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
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
		a.log.Warn("every user of this machine can read the admin pages, which show all tenants; make admin a Unix socket",
			"admin", a.cfg.Admin.String())
	}
	pages := admin.New(admin.Config{
		Executor: a.locker.NewClient(), Metrics: a.registry, Ready: a.ready, Status: a.statusOfAll, Members: a.members(),
		Overview: a.overview, Token: token, SingleTenant: len(a.tenants.All()) == 1, Log: a.log,
	})
	return a.serveHTTP("admin", a.cfg.Admin, server.SocketPermissions{Mode: operatorsOnly}, pages, maxConnections)
}

// startRESP serves the Redis protocol. It runs after loadJournal, so no client sees a store that is
// only partly loaded.
func (a *App) startRESP() error {
	if a.cfg.RESP.IsZero() {
		return nil
	}
	listener, err := a.listen("resp", a.cfg.RESP, a.socketFile())
	if err != nil {
		return err
	}
	server := redis.New(redis.Config{
		Address: a.cfg.RESP.String(), Tenants: a.tenants, Tenant: config.DefaultTenant, Users: a.users,
		Connections:  tenant.NewQuota(int64(a.cfg.Redis.Connections)),
		MaxArguments: a.cfg.Redis.MaxArguments, MaxCommand: int(a.cfg.Redis.MaxCommand),
		OutputBuffer: int(a.cfg.Redis.MaxReply), IdleTimeout: a.cfg.Redis.IdleTimeout, Timeout: a.cfg.Limits.MessageTimeout,
		Version: a.version, Log: a.log, Metrics: redis.NewMetrics(a.registry),
	}, listener, a.locker)
	a.registry.MustRegister(collector(func(send func(name, help string, value int64, labels ...string)) {
		send("coatcheck_resp_connections", "Open Redis protocol connections.", int64(server.Connections()))
		send("coatcheck_resp_connections_limit", "Maximum number of Redis protocol connections (redis.connections).", int64(a.cfg.Redis.Connections))
	}))
	a.run("resp", server.Serve)
	a.onStop("resp", func() error {
		server.Close()
		return nil
	})
	return nil
}

// maxConnections is the usual number of connections of an HTTP server.
const maxConnections = 1_000

// stopTimeout is how long Stop waits for running HTTP requests to end, and for other hosts to take
// over.
const stopTimeout = 5 * time.Second

// serveHTTP serves an address until Stop. file is for a Unix socket.
func (a *App) serveHTTP(name string, address config.Addr, file server.SocketPermissions, h http.Handler, connections int32) error {
	listener, err := a.listen(name, address, file)
	if err != nil {
		return err
	}
	server, ended := httpServer(h, connections, a.log), make(chan struct{})
	a.run(name, func() error {
		defer close(ended)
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
		<-ended // it may not have had the listener before
		return err
	})
	return nil
}

// httpServer returns an HTTP server for h with limits on connections, idle time and header size, so
// that slow clients cannot block it. Connections above the limit are closed at once.
func httpServer(h http.Handler, connections int32, log *slog.Logger) *http.Server {
	var open atomic.Int32
	return &http.Server{
		Handler:     h,
		ConnContext: gate.ConnContext,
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

// operatorsOnly is the mode of the admin pages' socket: they show all tenants.
const operatorsOnly = 0o600

// fileListener is a listener on a Unix socket. Close also removes the socket's file.
type fileListener struct {
	net.Listener
	path string
}

// Close removes the file before it closes the listener. In the other order, another daemon could
// create its socket in between, and Close would remove that one.
func (l fileListener) Close() error {
	os.Remove(l.path)
	return l.Listener.Close()
}

// socketFile returns the mode and group of the sockets that clients use.
func (a *App) socketFile() server.SocketPermissions {
	return server.SocketPermissions{Mode: a.cfg.SocketMode, Group: a.cfg.SocketGroup}
}

// listen listens at the address of a setting, unless systemd passed that socket. file is for a Unix
// socket.
func (a *App) listen(name string, address config.Addr, file server.SocketPermissions) (l net.Listener, err error) {
	if l = a.inherited.take(address.Address); l != nil {
		return l, nil
	}
	if address.Network == "unix" {
		if l, err = server.ListenUnix(address.Address, file); err == nil {
			return fileListener{l, address.Address}, nil
		}
	} else {
		l, err = net.Listen(address.Network, address.Address)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for %s (the setting %s): %w", name, name, err)
	}
	return l, nil
}
