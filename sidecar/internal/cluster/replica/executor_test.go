package replica_test

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// Package cluster imports package replica, so only an external test can hand the simulation its
// Executor.
func init() {
	replica.NewSimExecutor = func(self, sender uint64, engine *replica.Engine, process *replica.SimProcess) replica.SimExecutor {
		return cluster.NewExecutor(cluster.ExecutorConfig{
			Self: self, Sender: sender, Engine: engine, Call: process.Call, Runtime: process,
			Host: cluster.Host{
				Wake:        func(command.Keyspace, bool, string) {},
				Reservation: func(string) tenant.Reservation { return tenant.Reservation{} },
			},
		})
	}
}
