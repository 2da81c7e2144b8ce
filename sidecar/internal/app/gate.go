package app

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/server/gate"
)

// createGate must run before the admin server starts, because the metrics collector reads a.gate.
func (a *App) createGate() error {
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

func (a *App) startGate() error {
	if a.gate == nil {
		return nil
	}
	err := a.serveHTTP("gate", a.cfg.Gate.Address, a.socketPermissions(), a.gate, gate.MaxConnections)
	if err != nil {
		return err
	}
	a.onStop("gate queues", func() error {
		a.gate.Stop()
		return nil
	})
	return nil
}
