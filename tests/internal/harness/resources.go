package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// MountDisk mounts a new ext4 file system of size bytes for the duration of the test, and returns
// its path. Unlike a tmpfs, it does not count against a memory cgroup. It requires root.
func MountDisk(t testing.TB, size int64) string {
	t.Helper()
	image := filepath.Join(NewDir(t), "disk.img")
	dir := NewDir(t)
	for _, command := range [][]string{
		{check.RequireProgram(t, "mkfs.ext4"), "-q", "-m", "0", image, fmt.Sprint(size>>10, "k")},
		{"mount", "-o", "loop", image, dir},
	} {
		if output, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", command[0], err, output)
		}
	}
	t.Cleanup(func() { Must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return dir
}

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
