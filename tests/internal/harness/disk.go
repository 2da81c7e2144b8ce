package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Disk is a journaled ext4 file system on a loop device. Unlike a tmpfs, it does not count against
// a memory cgroup.
type Disk struct {
	t     testing.TB
	image string
	dir   string
}

// MountDisk is like MountDiskAt for a new directory, and returns its path.
func MountDisk(t testing.TB, size int64) string {
	t.Helper()
	return MountDiskAt(t, NewDir(t), size).dir
}

// MountDiskAt mounts a new disk of size bytes on dir for the duration of the test. It requires root.
func MountDiskAt(t testing.TB, dir string, size int64, mkfsOptions ...string) *Disk {
	t.Helper()
	imageDir, err := filepath.EvalSymlinks(NewDir(t)) // the kernel reports the resolved path
	Must(t, err)
	d := &Disk{t: t, image: filepath.Join(imageDir, "disk.img"), dir: dir}
	d.run("mkfs.ext4", slices.Concat([]string{"-q", "-m", "0", "-O", "has_journal"}, mkfsOptions, []string{d.image, fmt.Sprint(size>>10, "k")})...)
	d.run("mount", "-o", "loop", d.image, d.dir)
	t.Cleanup(func() { Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return d
}

func (d *Disk) run(program string, args ...string) {
	d.t.Helper()
	if output, err := exec.Command(check.RequireProgram(d.t, program), args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s: %v: %s", program, err, output)
	}
}

// CountFlushes returns the number of cache flushes that the device has completed.
func (d *Disk) CountFlushes() int {
	d.t.Helper()
	var stat unix.Stat_t
	Must(d.t, unix.Stat(d.dir, &stat))
	content, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
	Must(d.t, err)
	const flushesField = 15 // see the kernel's Documentation/block/stat.rst
	fields := strings.Fields(string(content))
	if len(fields) <= flushesField {
		check.SkipUnlessCI(d.t, "counting flushes requires Linux 5.5")
	}
	flushes, err := strconv.Atoi(fields[flushesField])
	Must(d.t, err)
	return flushes
}

// From linux/ext4.h.
const (
	ext4Shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN
	ext4NoLogFlush = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
)

// CutPower stops the file system without writing its dirty pages or committing its log. All I/O
// fails until Remount.
func (d *Disk) CutPower() {
	d.t.Helper()
	root, err := os.Open(d.dir)
	Must(d.t, err)
	defer root.Close()
	// If the disk were not mounted, the ioctl would stop the host's file system. Checking the
	// descriptor instead of the path leaves no race with an unmount.
	Must(d.t, d.checkContains(root))
	Must(d.t, unix.IoctlSetPointerInt(int(root.Fd()), ext4Shutdown, ext4NoLogFlush))
}

// checkContains returns an error unless f is on the loop device of this disk's image.
func (d *Disk) checkContains(f *os.File) error {
	var stat unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		return fmt.Errorf("stat %s: %w", f.Name(), err)
	}
	content, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/loop/backing_file", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
	if err != nil {
		return fmt.Errorf("%s is not on a loop device: %w", f.Name(), err)
	}
	if image := strings.TrimSuffix(string(content), "\n"); image != d.image {
		return fmt.Errorf("%s is on %s, not on %s", f.Name(), image, d.image)
	}
	return nil
}

// Remount discards the page cache and lets ext4 replay its log, as a boot does. No file on the disk
// may be open.
func (d *Disk) Remount() {
	d.t.Helper()
	Must(d.t, unix.Unmount(d.dir, 0))
	// A mount namespace that any process has created meanwhile keeps the stopped file system alive,
	// and mount would attach that one again. A copy of the image gets a new loop device.
	d.run("cp", "--sparse=always", d.image, d.image+".copy")
	Must(d.t, os.Remove(d.image))
	Must(d.t, os.Rename(d.image+".copy", d.image))
	d.run("mount", "-o", "loop", d.image, d.dir)
}
