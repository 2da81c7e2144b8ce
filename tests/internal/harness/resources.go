package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// MemoryCgroup creates a cgroup with a memory limit in bytes, and returns the command prefix that
// runs a program in it. It requires root.
func MemoryCgroup(t testing.TB, limit int64) []string {
	t.Helper()
	membership, err := os.ReadFile("/proc/self/cgroup")
	Must(t, err)
	// Version 2 delegates controllers only from cgroups without processes, and from the root.
	parent, limitFile := "/sys/fs/cgroup", "memory.max"
	if v1 := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindSubmatch(membership); v1 != nil {
		parent, limitFile = "/sys/fs/cgroup/memory"+string(v1[1]), "memory.limit_in_bytes"
	}
	dir, err := os.MkdirTemp(parent, "coatcheck-test.")
	Must(t, err)
	t.Cleanup(func() { Must(t, os.Remove(dir)) })
	Must(t, os.WriteFile(filepath.Join(dir, limitFile), fmt.Append(nil, limit), 0o644))
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, dir}
}
