package app

import (
	"errors"
	"fmt"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
)

// autoLimitDivisor leaves most of the memory to the PHP workers that usually share it, and to the
// daemon's buffers and garbage.
const autoLimitDivisor = 4

// resolveMemoryLimit replaces a memory.limit of auto with a number of bytes.
func (a *App) resolveMemoryLimit() error {
	switch {
	case a.cfg.Memory.Limit != config.Auto:
		return nil
	case a.cfg.Cluster.IsAgent(): // stores nothing
		a.cfg.Memory.Limit = 0
		return nil
	}
	available, err := memlimit.FromSystem()
	if err != nil {
		return fmt.Errorf("determine the host's memory (set memory.limit instead): %w", err)
	}
	cgroupLimit, err := memlimit.FromCgroup()
	switch {
	case err == nil:
		available = min(available, cgroupLimit)
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported):
	default:
		a.log.Warn("failed to read the cgroup's memory limit; set memory.limit if the daemon runs in a container", "error", err)
	}
	a.cfg.Memory.Limit = config.AutoSize(available / autoLimitDivisor)
	return nil
}

// typicalSessionBytes is the size of the session for which rejectsNewSessions answers.
const typicalSessionBytes = 4 << 10

// rejectsNewSessions reports whether a new session would not be admitted even after eviction.
func (a *App) rejectsNewSessions(s command.Stats) bool {
	required := s.ProtectedBytes() + typicalSessionBytes
	valuesBlock := a.cfg.Memory.Eviction == "noeviction" && required+s.ValueBytes > s.Limit
	return s.Limit != 0 && (required > command.AdmissionLimit(s.Limit) || valuesBlock)
}
