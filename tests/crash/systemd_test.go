package crash

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestAnUpgradeLosesNoConnectionAttempt: while systemd keeps the socket open, a restart only delays
// new connections. None is refused, and all written data is kept. The socket file stays when the
// daemon ends. The daemon refuses a passed socket that no setting names.
func TestAnUpgradeLosesNoConnectionAttempt(t *testing.T) {
	t.Parallel()
	d := place(t, "", "")
	d.Listen()
	d.Start()
	var enough atomic.Bool
	var connects atomic.Int64
	acknowledged := make([]int64, 4)
	var clients sync.WaitGroup
	for i := range acknowledged {
		clients.Go(func() {
			for !enough.Load() && !t.Failed() {
				c, err := d.TryDial("s")
				connects.Add(1)
				if err != nil { // the daemon that accepted the connection may be about to end
					if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, os.ErrNotExist) ||
						strings.Contains(err.Error(), "no daemon at") {
						t.Errorf("a connection attempt was lost: %v", err)
					}
					continue
				}
				increment := harness.P("key", fmt.Sprint(i))
				if _, err := c.Call(t.Context(), "kv.incr_by", increment); err == nil {
					acknowledged[i]++
				}
				c.Close()
			}
		})
	}
	for range 5 {
		before := connects.Load()
		harness.Eventually(t, harness.Patience, "50 more connections", func() (bool, string) {
			n := connects.Load() - before
			return n >= 50, fmt.Sprint(n)
		})
		d.Restart()
	}
	enough.Store(true)
	clients.Wait()
	t.Logf("%d connections over 5 restarts", connects.Load())
	for i, n := range acknowledged {
		var found int64
		fmt.Sscan(text(d.Ask("kv.get", "key", fmt.Sprint(i))), &found)
		if n == 0 || found < n {
			t.Errorf("%d increments were acknowledged, the counter is %d", n, found)
		}
	}
	d.Stop()
	if _, err := os.Stat(d.Socket()); err != nil {
		t.Errorf("the socket is gone: %v", err)
	}
	d.Env = []string{"COATCHECK_SOCKET=DIR/other"}
	expect(t, d.Refuses(), d.Socket(), "but no setting has this address", "ListenStream=")
}

// TestSystemdIsToldOfReadinessAndLife: the daemon reports readiness only when it serves requests.
func TestSystemdIsToldOfReadinessAndLife(t *testing.T) {
	t.Parallel()
	d := place(t, "", "")
	told, err := net.ListenUnixgram("unixgram", &net.UnixAddr{
		Name: d.Path("notify"),
		Net:  "unixgram",
	})
	harness.Must(t, err)
	defer told.Close()
	d.Env = []string{"NOTIFY_SOCKET=DIR/notify", "WATCHDOG_USEC=10000000"}
	d.Launch()
	await := func(want string) {
		t.Helper()
		told.SetReadDeadline(time.Now().Add(harness.Patience))
		for said := ""; said != want; {
			b := make([]byte, 1000)
			n, err := told.Read(b)
			if err != nil {
				t.Fatalf("%s was not told: %v", want, err)
			}
			said = string(b[:n])
		}
	}
	await("READY=1")
	if err := d.serves(); err != nil {
		t.Errorf("it does not serve: %v", err)
	}
	await("WATCHDOG=1")
	d.Stop()
	await("STOPPING=1")
}

// TestTheUnitsAreSound lets systemd check the units, and rates how much of the machine the daemon
// could reach.
func TestTheUnitsAreSound(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip("systemd-analyze is not installed")
	}
	dir := t.TempDir()
	for _, name := range []string{"coatcheck.service", "coatcheck.socket"} {
		unit, err := os.ReadFile(filepath.Join("../../tools/systemd", name))
		harness.Must(t, err)
		// the program must exist
		unit = bytes.ReplaceAll(unit, []byte("/usr/bin/coatcheck"), []byte(harness.Program))
		harness.Must(t, os.WriteFile(filepath.Join(dir, name), unit, 0o644))
	}
	for _, line := range []string{
		"verify --man=no ./coatcheck.service ./coatcheck.socket",
		// The threshold is in tenths: an exposure of 2.0. It was 1.4 when this was written, and 10
		// means no protection.
		"security --offline=true --threshold=20 ./coatcheck.service",
	} {
		cmd := exec.Command("systemd-analyze", strings.Fields(line)...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil || strings.HasPrefix(line, "verify") && len(out) > 0 {
			t.Errorf("systemd-analyze %s: %v\n%s", line, err, out)
		}
	}
}
