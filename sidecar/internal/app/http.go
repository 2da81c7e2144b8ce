package app

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/doctor"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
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
		Executor:   f.backend.locker.NewClient(),
		Metrics:    f.registry,
		Ready:      f.backend.ready,
		SafeToStop: f.backend.checkSafeToStop,
		Status:     f.reporter.Report,
		Survey:     f.backend.survey,
		Problems:   listPageProblems,
		Token:      token,
		Log:        f.log,
	})
	return f.serveAdmin(handler)
}

func listPageProblems(report status.Report) (problems []admin.Problem) {
	for _, f := range doctor.ListProblems(report) {
		problems = append(problems, admin.Problem{IsFailure: f.Status == doctor.Failed, Message: f.Message, Fix: f.Fix})
	}
	return problems
}

// stopTimeout bounds each draining step of Stop, such as HTTP shutdown and leadership transfer.
const stopTimeout = 5 * time.Second

// serveAdmin serves h on the admin address until Stop.
func (f *frontend) serveAdmin(h http.Handler) error {
	const name = "admin"
	listener, err := f.listen(name, f.cfg.Admin, server.SocketPermissions{Mode: resource.AdminSocketMode})
	if err != nil {
		return err
	}
	server := admin.NewHTTPServer(h, f.log)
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
