package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// MemoryCgroup creates a cgroup with a memory limit in bytes, and returns the command prefix that
// runs a program in it. It requires root.
func MemoryCgroup(t testing.TB, limit int64) []string {
	t.Helper()
	return createCgroup(t, cgroupLimit{controller: "memory", fileV1: "memory.limit_in_bytes", fileV2: "memory.max", value: limit})
}

// CPUCgroup is like MemoryCgroup for a quota of CPU time, in cores.
func CPUCgroup(t testing.TB, cores float64) []string {
	t.Helper()
	const defaultPeriodMicros = 100_000
	quota := int64(cores * defaultPeriodMicros)
	return createCgroup(t, cgroupLimit{controller: "cpu", fileV1: "cpu.cfs_quota_us", fileV2: "cpu.max", value: quota})
}

// cgroupLimit is a limit, with the file that sets it in each version of cgroups.
type cgroupLimit struct {
	controller     string
	fileV1, fileV2 string
	value          int64
}

func createCgroup(t testing.TB, limit cgroupLimit) []string {
	t.Helper()
	membership, err := os.ReadFile("/proc/self/cgroup")
	Must(t, err)
	// Version 2 delegates controllers only from cgroups without processes, and from the root.
	parent, limitFile := "/sys/fs/cgroup", limit.fileV2
	if v1 := regexp.MustCompile(`(?m)^\d+:` + limit.controller + `(?:,\w+)*:(.*)$`).FindSubmatch(membership); v1 != nil {
		parent, limitFile = filepath.Join(parent, limit.controller, string(v1[1])), limit.fileV1
	}
	dir, err := os.MkdirTemp(parent, "coatcheck-test.")
	Must(t, err)
	t.Cleanup(func() { Must(t, os.Remove(dir)) })
	Must(t, os.WriteFile(filepath.Join(dir, limitFile), fmt.Append(nil, limit.value), 0o644))
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, dir}
}

// ReadCPUTime returns the user and system time of the processes, in steps of 10 ms.
func ReadCPUTime(t testing.TB, pids ...int) (total time.Duration) {
	t.Helper()
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		Must(t, err)
		for _, field := range strings.Fields(string(stat))[13:15] {
			ticks, err := strconv.Atoi(field)
			Must(t, err)
			total += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return total
}
