package app

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
)

// autoLimitDivisor leaves most of the memory to the PHP workers that usually share it, and to the
// daemon's buffers and garbage. On disk, it leaves room for two snapshots and the segments.
const autoLimitDivisor = 4

// AutoMemoryLimit returns the daemon's share of the available memory in bytes.
func AutoMemoryLimit(cfg config.Config, log *slog.Logger) (config.AutoSize, error) {
	available, err := memlimit.FromSystem()
	if err != nil {
		return 0, fmt.Errorf("determine the host's memory (set memory.limit instead): %w", err)
	}
	cgroupLimit, err := memlimit.FromCgroup()
	switch {
	case err == nil:
		available = min(available, cgroupLimit)
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported):
	default:
		log.Warn("failed to read the cgroup's memory limit; set memory.limit if the daemon runs in a container", "error", err)
	}
	available = min(available, fileSystemSize(cfg.Data))
	return config.AutoSize(available / autoLimitDivisor), nil
}

// fileSystemSize returns the size of the file system on which dir is or will be created. It is
// unlimited if dir is empty or the size is unknown; opening the journal reports an unusable directory.
func fileSystemSize(dir string) uint64 {
	for ; dir != ""; dir = filepath.Dir(dir) {
		var stats unix.Statfs_t
		if err := unix.Statfs(dir, &stats); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			return uint64(platform.VolumeOf(&stats).TotalBytes)
		}
	}
	return platform.UnlimitedSpace
}
