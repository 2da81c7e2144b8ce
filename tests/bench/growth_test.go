package bench

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	growthValueBytes   = 100
	growthSessionBytes = 200
	growthRounds       = 3
)

// largeStore is a server without a memory limit that the measurements could reach.
type largeStore struct {
	name      string
	resp      string // socket path
	phpSocket string
	process   func() *harness.Process
	backUp    func() (clientCPU time.Duration)
	stop      func()
	start     func() // returns when the server has loaded its data
}

func startLargeDaemon(t *testing.T) largeStore {
	d := harness.StartDaemon(t, journalSetting+"resp = 'unix:DIR/resp'\nmemory.limit = '64GiB'\n")
	t.Cleanup(d.Kill)
	return largeStore{
		name: coatcheck, resp: d.Path("resp"), phpSocket: d.Socket(), start: d.Start,
		process: func() *harness.Process { return d.Process },
		stop:    func() { d.Stop() },
		backUp: func() time.Duration {
			clientCPU, err := runProgram(harness.Binary, "backup", d.Path("backup.tar"), "--socket", d.Socket())
			harness.Must(t, err)
			return clientCPU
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
		process: func() *harness.Process { return server },
		stop:    func() { server.Stop() },
		backUp: func() time.Duration {
			requireOK(t, harness.DialRedis(t, socket).Do("SAVE"))
			return 0
		},
	}
}

// figures holds the results of one round, by name.
type figures map[string]float64

// growthWorkload loads entries into a new server, and measures it.
type growthWorkload struct {
	name    string
	measure func(t *testing.T, s largeStore, entries int) figures
}

var growthWorkloads = []growthWorkload{
	{name: "small keys", measure: measureSmallKeys},
	newPHPWorkload("tagged entries", "tags", growthValueBytes),
	newPHPWorkload("one-value buckets", "buckets", growthValueBytes),
	newPHPWorkload("sessions", "sessions", growthSessionBytes),
}

// runGrowthSuite measures each size in a comma-separated list.
func runGrowthSuite(t *testing.T, sizes string) {
	for _, workload := range growthWorkloads {
		if !isSelected(t, workload.name) {
			continue
		}
		for size := range strings.SplitSeq(sizes, ",") {
			entries, err := strconv.Atoi(size)
			if err != nil || entries <= 0 {
				t.Fatalf("-growth: %q is not a positive number", size)
			}
			workload.compare(t, entries)
		}
	}
}

// compare prints the medians of interleaved rounds.
func (w growthWorkload) compare(t *testing.T, entries int) {
	results := make(map[string][]figures) // by store
	for range growthRounds {
		for _, startStore := range []func(*testing.T) largeStore{startLargeDaemon, startLargeRedis} {
			isMeasured := t.Run(w.name, func(t *testing.T) { // frees the memory before the next server starts
				s := startStore(t)
				results[s.name] = append(results[s.name], w.measure(t, s, entries))
			})
			if !isMeasured {
				t.FailNow()
			}
		}
	}
	fmt.Printf("%d %s: coatcheck (Redis)\n", entries, w.name)
	for _, name := range slices.Sorted(maps.Keys(results[coatcheck][0])) {
		fmt.Printf("  %-26s %.2f (%.2f)\n", name, medianOf(results[coatcheck], name), medianOf(results["redis"], name))
	}
}

func medianOf(rounds []figures, name string) float64 {
	var values []float64
	for _, round := range rounds {
		values = append(values, round[name])
	}
	return quantile(values, 0.5)
}

func measureSmallKeys(t *testing.T, s largeStore, entries int) figures {
	f := measureLoad(t, s, entries, func() { loadSmallKeys(t, s, entries) })
	var clientCPU time.Duration
	f.addTimes(t, s, "backup", func() { clientCPU = s.backUp() })
	f["backup, CPU s of its client"] = clientCPU.Seconds()
	s.stop()
	f["restart, s"] = measureSeconds(s.start)
	f.addTimes(t, s, "scan", func() { scanKeys(t, s, entries) }) // also proves that the restart lost nothing
	return f
}

func measureLoad(t *testing.T, s largeStore, entries int, load func()) figures {
	before := s.process().ReadMemoryStat(t, "VmRSS")
	f := figures{"load, s": measureSeconds(load)}
	f["resident bytes per entry"] = float64(s.process().ReadMemoryStat(t, "VmRSS")-before) / float64(entries)
	return f
}

// addTimes records how long an action takes, and the CPU time that the server uses meanwhile.
func (f figures) addTimes(t *testing.T, s largeStore, name string, action func()) {
	before := harness.ReadCPUTime(t, s.process().PID())
	f[name+", s"] = measureSeconds(action)
	f[name+", CPU s"] = (harness.ReadCPUTime(t, s.process().PID()) - before).Seconds()
}

func measureSeconds(action func()) float64 {
	start := time.Now()
	action()
	return time.Since(start).Seconds()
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

// newPHPWorkload returns a workload of growth.php.
func newPHPWorkload(name, kind string, valueBytes int) growthWorkload {
	return growthWorkload{name: name, measure: func(t *testing.T, s largeStore, entries int) figures {
		return measureLoad(t, s, entries, func() { loadFromPHP(t, s, kind, entries, valueBytes) })
	}}
}

// loadFromPHP uses several processes, because the drivers cannot pipeline writes across tags.
func loadFromPHP(t *testing.T, s largeStore, kind string, entries, valueBytes int) {
	var loaders sync.WaitGroup
	errs := make([]error, workers)
	for n := range workers {
		loaders.Go(func() {
			_, errs[n] = runProgram("php", "-d", "extension="+harness.Extension, "-d", "coatcheck.socket="+s.phpSocket,
				"-d", "opcache.enable_cli=1", "growth.php", kind, s.name, s.phpSocket,
				strconv.Itoa(entries*n/workers), strconv.Itoa(entries*(n+1)/workers), strconv.Itoa(valueBytes))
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

// runProgram returns the CPU time that a program has used.
func runProgram(name string, args ...string) (time.Duration, error) {
	cmd := exec.Command(name, args...)
	if output, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("run %s: %w: %s", name, err, output)
	}
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}
