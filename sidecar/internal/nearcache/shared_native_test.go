//go:build linux && !portable

package nearcache

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime/debug"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestRegion_CannotBeModifiedByClients(t *testing.T) {
	f := newStandalone(t)
	f.warm("k")
	file, size := f.Attach(testTenant)
	fds := []int{int(file.Fd())}
	if reopened, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", file.Fd()), os.O_RDWR, 0); err == nil {
		defer reopened.Close()
		fds = append(fds, int(reopened.Fd()))
	}
	memory, err := os.OpenFile("/proc/self/mem", os.O_RDWR, 0)
	check.Must(t, err)
	defer memory.Close()
	source, err := os.Open(os.Args[0])
	check.Must(t, err)
	defer source.Close()
	errorOf := func(_ any, err error) error { return err }
	for _, fd := range fds {
		client := mapRegion(t, fd, size)
		for attack, err := range map[string]error{
			"write":          errorOf(unix.Pwrite(fd, []byte("x"), 0)),
			"sendfile":       errorOf(unix.Sendfile(fd, int(source.Fd()), nil, 8)),
			"map writable":   errorOf(unix.Mmap(fd, 0, int(size), unix.PROT_WRITE, unix.MAP_SHARED)),
			"mprotect":       unix.Mprotect(client.data, unix.PROT_READ|unix.PROT_WRITE),
			"/proc/self/mem": errorOf(memory.WriteAt([]byte("x"), int64(uintptr(unsafe.Pointer(&client.data[0]))))),
			"MADV_REMOVE":    unix.Madvise(client.data, unix.MADV_REMOVE),
			"punch a hole":   unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, size),
			"allocate more":  unix.Fallocate(fd, 0, 0, 2*size),
			"grow":           unix.Ftruncate(fd, 2*size),
			"shrink":         unix.Ftruncate(fd, size-pageSize),
			"add a seal":     errorOf(unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_GROW)),
		} {
			if err == nil {
				t.Errorf("a client can modify the region: %s", attack)
			}
		}
		private, err := unix.Mmap(fd, 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE)
		check.Must(t, err)
		clear(private)
		check.Must(t, unix.Munmap(private))
		if _, hit := client.get("k"); !hit {
			t.Error("the region has changed")
		}
	}
}

// A fault stops the writer in the middle of an entry, where a concurrent client could find it.
func TestAppend_AdvancesHeadFirstAndPublishesLast(t *testing.T) {
	f := newStandalone(t)
	client := f.attach()
	r, h := f.tenants[testTenant].region.Load(), header("k")
	unreadable, err := unix.Mmap(-1, 0, pageSize, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	check.Must(t, err)
	defer unix.Munmap(unreadable)
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	before := client.u64(128)
	defer func() {
		if recover() == nil {
			t.Fatal("the value was not read")
		}
		if reserved := client.u64(128) - before; reserved < pageSize {
			t.Errorf("only %d bytes are reserved while the entry is written", reserved)
		}
		if _, published := r.lookup(&h, indexHash(&h)); published {
			t.Error("an incomplete entry is in the index")
		}
	}()
	r.appendEntry(&h, indexHash(&h), r.beginEntry(&h), unreadable)
}

const ownerProcessVariable = "NEARCACHE_TEST_OWNER"

func TestRegion_DiesWithItsProcess(t *testing.T) {
	if os.Getenv(ownerProcessVariable) != "" {
		f := newStandalone(t)
		f.warm("k")
		file, _ := f.Attach(testTenant)
		fmt.Println(file.Fd())
		_, err := io.ReadAll(os.Stdin) // until the parent kills this process, or exits
		check.Must(t, err)
		return
	}
	owner := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	owner.Env = append(os.Environ(), ownerProcessVariable+"=1")
	stdin, err := owner.StdinPipe()
	check.Must(t, err)
	defer stdin.Close()
	stdout, err := owner.StdoutPipe()
	check.Must(t, err)
	check.Must(t, owner.Start())
	var fd int
	_, err = fmt.Fscanln(bufio.NewReader(stdout), &fd)
	check.Must(t, err)
	file, err := os.Open(fmt.Sprintf("/proc/%d/fd/%d", owner.Process.Pid, fd))
	check.Must(t, err)
	defer file.Close()
	client := mapRegion(t, int(file.Fd()), MinSize)
	if _, hit := client.get("k"); !hit {
		t.Error("the region of a running process has no hits")
	}
	check.Must(t, owner.Process.Kill())
	// A successor can start once the process has closed its descriptors.
	_, err = io.ReadAll(stdout)
	check.Must(t, err)
	if client.isLive() {
		t.Error("the region is live after kill -9")
	}
	if owner.Wait() == nil {
		t.Error("the owner was not killed")
	}
}
