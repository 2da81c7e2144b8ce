package cluster

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const maxClients = 64

// benchTarget is a configuration to measure. Its exported fields are sent to cluster_cycles.php.
type benchTarget struct {
	name     string
	Handler  string
	Socket   string   // a path, or host:port for Redis
	sessions []string // one for each worker
	Session  string
	End      time.Duration
	Keys     []string // if set, a cycle reads these keys instead of a session
	// ReadAndClose makes a cycle only read its session, which the worker must have written before.
	ReadAndClose bool

	// These configure phpredis. With WaitsForReplica, WAIT 1 follows the lock and the write, so that
	// both survive a node failure, as they do in a cluster.
	Locks, WaitsForReplica bool
}

// listRedisTargets returns the configurations of phpredis, with the baseline first.
func listRedisTargets(socket string) []benchTarget {
	targets := []benchTarget{
		{name: "phpredis, lock", Locks: true},
		{name: "phpredis, no lock"},
		{name: "phpredis, lock, WAIT 1", Locks: true, WaitsForReplica: true},
	}
	for i := range targets {
		targets[i].Handler = "redis"
		targets[i].Socket = socket
		targets[i].sessions = generateSessionIDs(nil)
	}
	return targets
}

// startReplicatedRedis starts a Redis primary and replica without persistence, and connects to the
// primary. link maps the primary's TCP address to the one that the replica connects to.
func startReplicatedRedis(b *testing.B, link func(primary string) string) (r *harness.Redis, socket string) {
	b.Helper()
	dir := harness.NewDir(b)
	socket = filepath.Join(dir, "redis.sock")
	start := func(name string, args ...string) int {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		harness.Must(b, err)
		port := l.Addr().(*net.TCPAddr).Port
		l.Close()
		args = append([]string{
			"--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--save", "",
			"--appendonly", "no", "--dir", dir, "--dbfilename", name, "--repl-diskless-sync-delay", "0",
		}, args...)
		harness.StartProcess(b, filepath.Join(dir, name+".log"), exec.Command(check.RequireProgram(b, "redis-server"), args...))
		return port
	}
	port := start("main", "--unixsocket", socket)
	host, linkPort, err := net.SplitHostPort(link(fmt.Sprint("127.0.0.1:", port)))
	harness.Must(b, err)
	start("replica", "--replicaof", host, linkPort)
	harness.Eventually(b, waitTimeout, "redis-server accepts connections", func() (bool, string) {
		c, err := net.Dial("unix", socket)
		return err == nil && c.Close() == nil, fmt.Sprint(err)
	})
	r = harness.DialRedis(b, socket)
	harness.Eventually(b, waitTimeout, "the replica is connected", func() (bool, string) {
		reply := r.DoString("WAIT", "1", "100")
		return reply == ":1", reply
	})
	return r, socket
}

// generateSessionIDs returns one random ID per client, filtered by accept unless it is nil.
func generateSessionIDs(accept func(id string) bool) (result []string) {
	for len(result) < maxClients {
		if id := randomHex(); accept == nil || accept(id) {
			result = append(result, id)
		}
	}
	return result
}

// startTargets starts a standalone daemon and a three-node cluster. One cluster node is measured
// twice: as the leader of the sessions and as a follower.
func startTargets(b *testing.B, program string) []benchTarget {
	b.Helper()
	standalone := startCluster(b, config{servers: 1, standalone: true, program: program}).nodes[0]
	cl := startCluster(b, config{program: program})
	n, name := cl.nodes[0], filepath.Base(program)
	sessionsLedBy := func(local bool) []string {
		return generateSessionIDs(func(id string) bool { return (cl.leaderOf(id) == n) == local })
	}
	return []benchTarget{
		{name: name + ", standalone", Handler: "coatcheck", Socket: standalone.Socket(), sessions: generateSessionIDs(nil)},
		{name: name + ", local leader", Handler: "coatcheck", Socket: n.Socket(), sessions: sessionsLedBy(true)},
		{name: name + ", remote leader", Handler: "coatcheck", Socket: n.Socket(), sessions: sessionsLedBy(false)},
	}
}

// worker is a PHP process running cluster_cycles.php.
type worker struct {
	*json.Encoder
	*json.Decoder
}

func startWorker(b *testing.B) worker {
	b.Helper()
	php := exec.Command(check.RequireProgram(b, "php"), "-n", "-dextension=igbinary", "-dextension=redis",
		"-dextension="+harness.Extension, "-dsession.use_cookies=0", "-dsession.cache_limiter=",
		"-dsession.gc_probability=0", "-dredis.session.lock_expire=30",
		"-dredis.pconnect.pooling_enabled=0", "-ddisplay_errors=stderr",
		filepath.Join(harness.Scripts, "cluster_cycles.php"))
	php.Stderr = os.Stderr
	in, err := php.StdinPipe()
	harness.Must(b, err)
	out, err := php.StdoutPipe()
	harness.Must(b, err)
	harness.Must(b, php.Start())
	b.Cleanup(func() {
		in.Close()
		php.Wait()
	})
	return worker{json.NewEncoder(in), json.NewDecoder(out)}
}

// run has each worker cycle on its own session for the given duration, and returns all latencies.
func (t benchTarget) run(b *testing.B, workers []worker, duration time.Duration) (latencies []time.Duration) {
	b.Helper()
	t.End = monotonic() + duration
	for i, w := range workers {
		t.Session = t.sessions[i]
		harness.Must(b, w.Encode(t))
	}
	for _, w := range workers {
		var times []time.Duration
		harness.Must(b, w.Decode(&times))
		latencies = append(latencies, times...)
	}
	return latencies
}

func median[T any](sorted []T) T { return sorted[len(sorted)/2] }

// BenchmarkVersusRedis compares the locked session cycle with phpredis on a Redis with one replica.
// Targets are interleaved so that background load affects them equally. BENCH_OLD=FILE
// adds another daemon binary.
func BenchmarkVersusRedis(b *testing.B) {
	redis, socket := startReplicatedRedis(b, func(primary string) string { return primary })
	targets := listRedisTargets(socket)
	for _, program := range append([]string{harness.Binary}, strings.Fields(os.Getenv("BENCH_OLD"))...) {
		targets = append(targets, startTargets(b, program)...)
	}
	var workers []worker
	for _, clients := range []int{1, 16, maxClients} {
		for len(workers) < clients {
			workers = append(workers, startWorker(b))
		}
		b.Run(fmt.Sprint(clients), func(b *testing.B) {
			compareTargets(b, targets, workers)
			if n := strings.Count(redis.DoString("CLIENT", "LIST", "TYPE", "normal"), " fd="); n != clients+1 {
				b.Errorf("Redis has %d connections: WAIT does not share the session handler's connection", n)
			}
		})
	}
}

// compareTargets measures the targets interleaved, and prints their latencies relative to the first.
func compareTargets(b *testing.B, targets []benchTarget, workers []worker) {
	const duration = 200 * time.Millisecond
	latencies := make([][]time.Duration, len(targets))
	for b.Loop() {
		for i, t := range targets {
			latencies[i] = append(latencies[i], t.run(b, workers, duration)...)
		}
	}
	fmt.Printf("%2d clients %36s %9s %9s %6s\n", len(workers), "cycles/s", "p50 us", "p99 us", "ratio")
	for i, times := range latencies {
		slices.Sort(times)
		fmt.Printf("%-38s %8.0f %9d %9d %6.2f\n", targets[i].name, float64(len(times))/duration.Seconds()/float64(b.N),
			median(times).Microseconds(), times[len(times)*99/100].Microseconds(),
			float64(median(times))/float64(median(latencies[0])))
	}
}
