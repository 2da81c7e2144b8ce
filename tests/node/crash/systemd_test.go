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

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// While systemd holds the socket, a restart delays connections without refusing any or losing
// writes. The daemon must leave the socket file in place, and reject an inherited socket that is
// not in its configuration.
func TestSocketActivation_RestartRefusesNoConnections(t *testing.T) {
	t.Parallel()
	d := newDaemon(t, "", "")
	d.EnableSocketActivation()
	d.Start()
	var stop atomic.Bool
	var connects atomic.Int64
	acknowledged := make([]int64, 4)
	var clients sync.WaitGroup
	for i := range acknowledged {
		clients.Go(func() {
			for !stop.Load() && !t.Failed() {
				c, err := d.TryDial("s")
				connects.Add(1)
				if err != nil { // an exiting daemon may close an accepted connection
					if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, os.ErrNotExist) ||
						strings.Contains(err.Error(), "no daemon at") {
						t.Errorf("connection was refused: %v", err)
					}
					continue
				}
				increment := harness.Params("key", fmt.Sprint(i))
				if _, err := c.Call(t.Context(), "kv.incr_by", increment); err == nil {
					acknowledged[i]++
				}
				c.Close()
			}
		})
	}
	for range 5 {
		before := connects.Load()
		harness.Eventually(t, harness.Timeout, "50 more connections are attempted", func() (bool, string) {
			n := connects.Load() - before
			return n >= 50, fmt.Sprint(n)
		})
		d.Restart()
	}
	stop.Store(true)
	clients.Wait()
	t.Logf("%d connections over 5 restarts", connects.Load())
	for i, n := range acknowledged {
		var found int64
		fmt.Sscan(toString(d.MustCall("kv.get", "key", fmt.Sprint(i))), &found)
		if n == 0 || found < n {
			t.Errorf("%d increments were acknowledged, the counter is %d", n, found)
		}
	}
	d.Stop()
	if _, err := os.Stat(d.Socket()); err != nil {
		t.Errorf("socket file was removed: %v", err)
	}
	d.Env = append(d.Env, "COATCHECK_SOCKET=DIR/other")
	assertContains(t, d.MustFailToStart(), d.Socket(), "but no setting has this address", "ListenStream=")
}

// READY=1 must not be sent before the daemon serves requests.
func TestSystemd_NotifiesReadinessAndWatchdog(t *testing.T) {
	t.Parallel()
	d := newDaemon(t, "", "")
	notifications, err := net.ListenUnixgram("unixgram", &net.UnixAddr{
		Name: d.Path("notify"),
		Net:  "unixgram",
	})
	harness.Must(t, err)
	defer notifications.Close()
	d.Env = append(d.Env, "NOTIFY_SOCKET=DIR/notify", "WATCHDOG_USEC=10000000")
	d.Launch()
	await := func(want string) {
		t.Helper()
		notifications.SetReadDeadline(time.Now().Add(harness.Timeout))
		for got := ""; got != want; {
			b := make([]byte, 1000)
			n, err := notifications.Read(b)
			if err != nil {
				t.Fatalf("did not receive %s: %v", want, err)
			}
			got = string(b[:n])
		}
	}
	await("READY=1")
	if err := d.probe(); err != nil {
		t.Errorf("request after READY=1 failed: %v", err)
	}
	await("WATCHDOG=1")
	d.Stop()
	await("STOPPING=1")
}

func TestSystemd_UnitsAreValidAndHardened(t *testing.T) {
	harness.SkipAgentRun(t, "it starts no daemon")
	t.Parallel()
	check.RequireProgram(t, "systemd-analyze")
	dir := t.TempDir()
	for _, name := range []string{"coatcheck.service", "coatcheck.socket"} {
		unit, err := os.ReadFile(filepath.Join("../../../tools/packaging/systemd", name))
		harness.Must(t, err)
		// systemd-analyze requires the binary to exist.
		unit = bytes.ReplaceAll(unit, []byte("/usr/bin/coatcheck"), []byte(harness.Binary))
		harness.Must(t, os.WriteFile(filepath.Join(dir, name), unit, 0o644))
	}
	for _, line := range []string{
		"verify --man=no ./coatcheck.service ./coatcheck.socket",
		// The threshold is in tenths: an exposure score of 2.0, where 10 means unconfined.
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
