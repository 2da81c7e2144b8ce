package bench

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const growthValueBytes = 100

// largeStore is a server without a memory limit that the measurements could reach.
type largeStore struct {
	name      string
	resp      string // socket path
	phpSocket string
	readRSS   func() int64
	backUp    func()
	stop      func()
	start     func() // returns when the server has loaded its data
}

func startLargeDaemon(t *testing.T) largeStore {
	d := harness.StartDaemon(t, journalSetting+"resp = 'unix:DIR/resp'\nmemory.limit = '64GiB'\n")
	t.Cleanup(d.Kill)
	return largeStore{
		name: coatcheck, resp: d.Path("resp"), phpSocket: d.Socket(), readRSS: d.RSS, start: d.Start,
		stop: func() { d.Stop() },
		backUp: func() {
			harness.Must(t, runProgram(harness.Binary, "backup", d.Path("backup.tar"), "--socket", d.Socket()))
		},
	}
}

// startLargeRedis starts a Redis that restarts from its backup, an RDB file.
func startLargeRedis(t *testing.T) largeStore {
	dir := harness.NewDir(t)
	socket := dir + "/redis.sock"
	var server *harness.Process
	start := func() {
		cmd := exec.Command(check.RequireProgram(t, "redis-server"), "--port", "0", "--unixsocket", socket, "--save", "", "--dir", dir)
		server = harness.StartProcess(t, dir+"/redis.log", cmd)
		harness.AwaitRedis(t, server, socket)
		c := harness.DialRedis(t, socket)
		harness.Eventually(t, harness.Timeout, "Redis has loaded its data", func() (bool, string) {
			reply := c.DoString("PING")
			return reply == "+PONG", reply
		})
	}
	start()
	return largeStore{
		name: "redis", resp: socket, phpSocket: socket, start: start,
		readRSS: func() int64 { return server.ReadMemoryStat(t, "VmRSS") },
		stop:    func() { server.Stop() },
		backUp:  func() { requireOK(t, harness.DialRedis(t, socket).Do("SAVE")) },
	}
}

// runGrowthSuite measures each size in a comma-separated list once, on new servers.
func runGrowthSuite(t *testing.T, sizes string) {
	selection, err := regexp.Compile(*only)
	harness.Must(t, err)
	for _, workload := range []struct {
		name    string
		measure func(*testing.T, largeStore, int) string
	}{
		{name: "small keys", measure: measureSmallKeys},
		{name: "tagged entries", measure: measureTaggedEntries},
	} {
		if !selection.MatchString(workload.name) {
			continue
		}
		for size := range strings.SplitSeq(sizes, ",") {
			entries, err := strconv.Atoi(size)
			if err != nil || entries <= 0 {
				t.Fatalf("-growth: %q is not a positive number", size)
			}
			for _, startStore := range []func(*testing.T) largeStore{startLargeDaemon, startLargeRedis} {
				t.Run(workload.name, func(t *testing.T) { // frees the memory before the next server starts
					s := startStore(t)
					fmt.Printf("%d %s, %s: %s\n", entries, workload.name, s.name, workload.measure(t, s, entries))
				})
			}
		}
	}
}

func measureSmallKeys(t *testing.T, s largeStore, entries int) string {
	memory := measureMemory(s, entries, func() { loadSmallKeys(t, s, entries) })
	backup := measureDuration(s.backUp)
	s.stop()
	restart := measureDuration(s.start)
	scan := measureDuration(func() { scanKeys(t, s, entries) }) // also proves that the restart lost nothing
	return fmt.Sprintf("%s, restart %v, scan %v, backup %v", memory, restart, scan, backup)
}

func measureTaggedEntries(t *testing.T, s largeStore, entries int) string {
	return measureMemory(s, entries, func() { loadTaggedEntries(t, s, entries) })
}

func measureMemory(s largeStore, entries int, load func()) string {
	before := s.readRSS()
	elapsed := measureDuration(load)
	return fmt.Sprintf("load %v, %d bytes per entry", elapsed, (s.readRSS()-before)/int64(entries))
}

func measureDuration(action func()) time.Duration {
	start := time.Now()
	action()
	return time.Since(start).Round(time.Millisecond)
}

func loadSmallKeys(t *testing.T, s largeStore, entries int) {
	const batchSize = 1000
	c := harness.DialRedis(t, s.resp)
	value := make([]byte, growthValueBytes)
	for first := 0; first < entries; first += batchSize {
		args := []string{"MSET"}
		for id := first; id < min(first+batchSize, entries); id++ {
			rand.Read(value)
			args = append(args, fmt.Sprintf("product:%012d", id), string(value))
		}
		requireOK(t, c.Do(args...))
	}
}

// loadTaggedEntries uses several processes, because the drivers cannot pipeline writes across tags.
func loadTaggedEntries(t *testing.T, s largeStore, entries int) {
	var loaders sync.WaitGroup
	errs := make([]error, workers)
	for n := range workers {
		loaders.Go(func() {
			errs[n] = runProgram("php", "-d", "extension="+harness.Extension, "-d", "coatcheck.socket="+s.phpSocket,
				"-d", "opcache.enable_cli=1", "growth.php", s.name, s.phpSocket,
				strconv.Itoa(entries*n/workers), strconv.Itoa(entries*(n+1)/workers), strconv.Itoa(growthValueBytes))
		})
	}
	loaders.Wait()
	harness.Must(t, errors.Join(errs...))
}

func scanKeys(t *testing.T, s largeStore, entries int) {
	c := harness.DialRedis(t, s.resp)
	found := 0
	for cursor := "0"; ; {
		page := c.Do("SCAN", cursor, "COUNT", "1000")
		if len(page.Elements) != 2 {
			t.Fatalf("scan %s: %v", s.name, page)
		}
		found += len(page.Elements[1].Elements)
		cursor = page.Elements[0].Text
		if cursor == "0" {
			break
		}
	}
	if found < entries {
		t.Fatalf("a scan of %s found %d of %d keys", s.name, found, entries)
	}
}

func requireOK(t *testing.T, reply harness.Reply) {
	t.Helper()
	if reply.Text != "OK" {
		t.Fatalf("got the reply %v, want OK", reply)
	}
}

func runProgram(name string, args ...string) error {
	if output, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("run %s: %w: %s", name, err, output)
	}
	return nil
}
