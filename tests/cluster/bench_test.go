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

	"github.com/coatcheck/coatcheck/tests/harness"
)

const mostClients = 64

// turn tells a PHP process what to measure: see cluster_cycles.php.
type turn struct {
	name     string
	Handler  string
	Socket   string
	sessions []string // one for each worker
	Session  string
	End      time.Duration
}

// replicated starts a Redis with one replica, without persistence, and connects to it.
func replicated(b *testing.B) (r *harness.Redis, socket string) {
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
		harness.StartProcess(b, filepath.Join(dir, name+".log"), exec.Command(harness.Find(b, "redis-server"), args...))
		return port
	}
	port := start("main", "--unixsocket", socket)
	start("replica", "--replicaof", "127.0.0.1", strconv.Itoa(port))
	harness.Eventually(b, patience, "redis-server answers", func() (bool, string) {
		c, err := net.Dial("unix", socket)
		return err == nil && c.Close() == nil, fmt.Sprint(err)
	})
	r = harness.DialRedis(b, socket)
	harness.Eventually(b, patience, "the replica is connected", func() (bool, string) {
		said := r.Ask("WAIT", "1", "100")
		return said == ":1", said
	})
	return r, socket
}

// ids returns a new session id for each client. With a condition, all ids meet it.
func ids(meets func(id string) bool) (all []string) {
	for len(all) < mostClients {
		if id := randomHex(); meets == nil || meets(id) {
			all = append(all, id)
		}
	}
	return all
}

// contenders starts one daemon and a cluster of three. One host of the cluster is measured with
// sessions that it leads, and with sessions of other leaders.
func contenders(b *testing.B, program string) []turn {
	b.Helper()
	alone := form(b, plan{size: 1, alone: true, program: program}).hosts[0]
	three := form(b, plan{program: program})
	h, name := three.hosts[0], filepath.Base(program)
	led := func(here bool) []string {
		return ids(func(id string) bool { return (three.ownerOf(id) == h) == here })
	}
	return []turn{
		{name + ", alone", "coatcheck", alone.Socket(), ids(nil), "", 0},
		{name + ", leader here", "coatcheck", h.Socket(), led(true), "", 0},
		{name + ", leader elsewhere", "coatcheck", h.Socket(), led(false), "", 0},
	}
}

// worker is a PHP process that runs turns.
type worker struct {
	*json.Encoder
	*json.Decoder
}

func startWorker(b *testing.B) worker {
	b.Helper()
	php := exec.Command(harness.Find(b, "php8.2", "php"), "-n", "-dextension=igbinary", "-dextension=redis",
		"-dextension="+harness.Extension, "-dsession.use_cookies=0", "-dsession.cache_limiter=",
		"-dsession.gc_probability=0", "-dredis.session.locking_enabled=1", "-dredis.session.lock_expire=30",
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

// run lets the workers run cycles for a while, each on its own session, and returns their times.
func (t turn) run(b *testing.B, workers []worker, long time.Duration) (all []time.Duration) {
	b.Helper()
	t.End = monotonic() + long
	for i, w := range workers {
		t.Session = t.sessions[i]
		harness.Must(b, w.Encode(t))
	}
	for _, w := range workers {
		var times []time.Duration
		harness.Must(b, w.Decode(&times))
		all = append(all, times...)
	}
	return all
}

func middle[T any](sorted []T) T { return sorted[len(sorted)/2] }

// BenchmarkBesideRedis compares PHP's locked session cycle with that of phpredis on a Redis with
// one replica. WAIT 1 follows its lock and its write, so both survive the loss of a host, as they
// do in a cluster. The contenders take turns, so other load on the machine affects all equally.
// BENCH_OLD=FILE adds another build of the daemon.
func BenchmarkBesideRedis(b *testing.B) {
	const long = 200 * time.Millisecond
	redis, socket := replicated(b)
	all := []turn{{"phpredis, WAIT 1", "redis", socket, ids(nil), "", 0}}
	for _, program := range append([]string{harness.Program}, strings.Fields(os.Getenv("BENCH_OLD"))...) {
		all = append(all, contenders(b, program)...)
	}
	var workers []worker
	for _, clients := range []int{1, 16, mostClients} {
		for len(workers) < clients {
			workers = append(workers, startWorker(b))
		}
		b.Run(fmt.Sprint(clients), func(b *testing.B) {
			taken := make([][]time.Duration, len(all))
			for b.Loop() {
				for i, t := range all {
					taken[i] = append(taken[i], t.run(b, workers, long)...)
				}
			}
			if n := strings.Count(redis.Ask("CLIENT", "LIST", "TYPE", "normal"), " fd="); n != clients+1 {
				b.Errorf("Redis has %d connections: WAIT does not use those of the sessions", n)
			}
			fmt.Printf("%2d clients %36s %9s %9s %6s\n", clients, "cycles/s", "p50 us", "p99 us", "ratio")
			for i, times := range taken {
				slices.Sort(times)
				fmt.Printf("%-38s %8.0f %9d %9d %6.2f\n", all[i].name, float64(len(times))/long.Seconds()/float64(b.N),
					middle(times).Microseconds(), times[len(times)*99/100].Microseconds(),
					float64(middle(times))/float64(middle(taken[0])))
			}
		})
	}
}
