package app

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/server/gate"
)

// makeGate creates the gate before the metrics, which refer to it.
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

// startGate serves the gate.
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
