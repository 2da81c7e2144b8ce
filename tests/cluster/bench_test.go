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
	// IsView makes a cycle lock such a session and close it unchanged. A pause follows, as between pages.
	IsView bool

	// These configure phpredis. With WaitsForReplica, WAIT 1 follows the lock and the write, so that
	// both survive a node failure, as they do in a cluster.
	Locks, WaitsForReplica bool

	pids    []int          // the processes whose CPU time is reported
	clients []*cycleClient // if set, these run the cycles instead of the PHP workers
	workers []worker       // if set, these replace the workers that the targets share
}

// listRedisTargets returns the configurations of phpredis, with the baseline first.
func listRedisTargets(socket string, pids []int) []benchTarget {
	targets := []benchTarget{
		{name: "phpredis, lock", Locks: true},
		{name: "phpredis, no lock"},
		{name: "phpredis, lock, WAIT 1", Locks: true, WaitsForReplica: true},
	}
	for i := range targets {
		targets[i].Handler = "redis"
		targets[i].Socket = socket
		targets[i].pids = pids
		targets[i].sessions = generateSessionIDs(nil)
	}
	return targets
}

// startServer starts a server of another store, at the same priority as the daemons.
func startServer(b *testing.B, command ...string) *harness.Process {
	b.Helper()
	command = append(priorityCommand(), command...)
	server := harness.StartProcess(b, filepath.Join(harness.NewDir(b), "server.log"), exec.Command(command[0], command[1:]...))
	b.Cleanup(server.Kill) // a graceful stop would wait for the other servers
	return server
}

func listPIDs(nodes ...*node) (pids []int) {
	for _, n := range nodes {
		pids = append(pids, n.PID())
	}
	return pids
}

// startReplicatedRedis starts a Redis primary and replica without persistence, and connects to the
// primary. link maps the primary's TCP address to the one that the replica connects to.
func startReplicatedRedis(b *testing.B, link func(primary string) string) (r *harness.Redis, socket string, pids []int) {
	b.Helper()
	dir := harness.NewDir(b)
	socket = filepath.Join(dir, "redis.sock")
	start := func(name string, args ...string) int {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		harness.Must(b, err)
		port := l.Addr().(*net.TCPAddr).Port
		l.Close()
		args = append([]string{
			check.RequireProgram(b, "redis-server"), "--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--save", "",
			"--appendonly", "no", "--dir", dir, "--dbfilename", name, "--repl-diskless-sync-delay", "0",
		}, args...)
		server := startServer(b, args...)
		pids = append(pids, server.PID())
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
	return r, socket, pids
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
	pids := listPIDs(cl.nodes...)
	return []benchTarget{
		{name: name + ", standalone", Handler: "coatcheck", Socket: standalone.Socket(), sessions: generateSessionIDs(nil), pids: listPIDs(standalone)},
		{name: name + ", local leader", Handler: "coatcheck", Socket: n.Socket(), sessions: sessionsLedBy(true), pids: pids},
		{name: name + ", remote leader", Handler: "coatcheck", Socket: n.Socket(), sessions: sessionsLedBy(false), pids: pids},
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
	if t.clients != nil {
		return runCycleClients(b, t.clients[:len(workers)], duration)
	}
	if t.workers != nil {
		workers = t.workers
	}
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

// listDaemonBinaries returns the current build, followed by those in BENCH_OLD.
func listDaemonBinaries() []string {
	return append([]string{harness.Binary}, strings.Fields(os.Getenv("BENCH_OLD"))...)
}

// BenchmarkVersusRedis compares the locked session cycle with phpredis on a Redis with one replica.
// Targets are interleaved so that background load affects them equally. BENCH_OLD=FILE
// adds another daemon binary.
func BenchmarkVersusRedis(b *testing.B) {
	redis, socket, pids := startReplicatedRedis(b, func(primary string) string { return primary })
	targets := listRedisTargets(socket, pids)
	for _, program := range listDaemonBinaries() {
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
	for _, t := range targets {
		t.run(b, workers, duration) // connects and warms up
	}
	results := make([]struct {
		latencies    []time.Duration
		elapsed, cpu time.Duration
	}, len(targets))
	for b.Loop() {
		for i, t := range targets {
			cpuBefore := harness.ReadCPUTime(b, t.pids...)
			start := time.Now()
			latencies := t.run(b, workers, duration)
			results[i].elapsed += time.Since(start)
			results[i].cpu += harness.ReadCPUTime(b, t.pids...) - cpuBefore
			results[i].latencies = append(results[i].latencies, latencies...)
		}
	}
	fmt.Printf("\n%s\n%47s %9s %9s %9s %13s\n", b.Name(), "cycles/s", "p50 us", "p99 us", "p50 ratio", "CPU us/cycle")
	for i, r := range results {
		cycles := len(r.latencies)
		if cycles == 0 {
			b.Fatalf("%s completed no cycle", targets[i].name)
		}
		slices.Sort(r.latencies)
		fmt.Printf("%-38s %8.0f %9d %9d %9.2f %13d\n", targets[i].name, float64(cycles)/r.elapsed.Seconds(),
			median(r.latencies).Microseconds(), r.latencies[cycles*99/100].Microseconds(),
			float64(median(r.latencies))/float64(median(results[0].latencies)), r.cpu.Microseconds()/int64(cycles))
	}
}
