package app

import (
	"net/http"

	"github.com/coatcheck/coatcheck/sidecar/internal/server/gate"
)

// makeGate creates the gate before the metrics and the HTTP front end, which refer to it.
func (a *App) makeGate() error {
	if a.cfg.Gate.Address.IsZero() {
		return nil
	}
	a.gate = gate.New(gate.Config{
		Concurrency:  a.cfg.Gate.Concurrency,
		WaitTimeout:  a.cfg.Gate.WaitTimeout,
		ClaimTimeout: a.cfg.Gate.ClaimTimeout,
		Log:          a.log,
		Metrics:      gate.NewMetrics(a.registry),
	})
	return nil
}

// startGate serves the gate. It runs after startFront, so that Stop admits the front end's queued
// requests before it waits for them.
func (a *App) startGate() error {
	if a.gate == nil {
		return nil
	}
	err := a.serveHTTP("gate", a.cfg.Gate.Address, a.socketFile(), a.gate, gate.MaxConnections)
	if err != nil {
		return err
	}
	a.onStop("gate queues", func() error {
		a.gate.Stop()
		return nil
	})
	return nil
}

// admitRequest passes a request of the built-in HTTP front end through the gate.
func (a *App) admitRequest(r *http.Request) (params map[string]string, err error) {
	ticket, err := a.gate.Admit(r.Context(), gate.SessionCookie(r))
	if err != nil {
		return nil, err
	}
	return map[string]string{
		gate.TicketParam:  ticket,
		gate.AddressParam: a.cfg.Gate.Address.String(),
	}, nil
}
