package harness

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// Daemon runs the coatcheck binary in a private directory. It can be restarted, and changes to its
// fields take effect at the next start.
type Daemon struct {
	*Process // nil before the first start

	Dir      string
	Binary   string   // path of an alternative binary; empty means the current build
	Settings string   // configuration file contents; DIR expands to Dir
	Env      []string // extra environment variables; DIR expands to Dir
	Wrapper  []string // optional command prefix, such as nsenter
	User     uint32   // UID to run as; zero means the current user
	Cluster  *Cluster // nil unless the daemon is an agent

	t               testing.TB
	inheritedSocket *os.File // non-nil with socket activation
	ownsCluster     bool     // the agent and its servers stand in for one daemon
}

// NewDaemon prepares a daemon without starting it. The client socket is DIR/s and the admin socket
// is DIR/admin; settings is appended to the configuration file.
//
// If [IsAgentRun], the daemon is an agent with three servers of its own, which share its Settings.
// Start, Launch, Restart and Kill include the servers; everything else applies only to the agent.
func NewDaemon(t testing.TB, settings string) *Daemon {
	t.Helper()
	if !IsAgentRun() {
		return newDaemon(t, settings)
	}
	agent := newCluster(t, 0).NewAgent(settings)
	agent.ownsCluster = true
	return agent
}

func newDaemon(t testing.TB, settings string) *Daemon {
	t.Helper()
	d := &Daemon{t: t, Dir: NewDir(t), Settings: settings}
	t.Cleanup(func() {
		if d.Process == nil {
			return
		}
		if _, exited := d.Stop(); !exited {
			t.Error("timed out waiting for the daemon to exit")
		}
		for _, crash := range []string{"panic:", "fatal error:", "DATA RACE", "SIGSEGV"} {
			if i := strings.Index(d.Log(), crash); i >= 0 {
				t.Errorf("the daemon crashed: %.4000s", d.Log()[i:])
			}
		}
		if t.Failed() {
			t.Logf("daemon log tail:\n%s", d.Tail())
		}
	})
	return d
}

// StartDaemon starts a daemon with the given settings and waits until it is ready.
func StartDaemon(t testing.TB, settings string) *Daemon {
	t.Helper()
	d := NewDaemon(t, settings)
	d.Start()
	return d
}

// SocketGroupSetting returns the configuration line that grants php-fpm workers access to the
// socket.
func SocketGroupSetting() string {
	if Worker == nil {
		return ""
	}
	return "socket_group = '" + Worker.Gid + "'\n"
}

// Launch starts the daemon without waiting for readiness.
func (d *Daemon) Launch() {
	d.t.Helper()
	settings := d.Settings
	if d.ownsCluster {
		if !slices.Contains(d.Env, "COATCHECK_CLUSTER_ROLE=agent") {
			d.t.Fatal("the agent has lost its cluster settings: append to Env instead of replacing it")
		}
		var serverSettings string
		settings, serverSettings = splitSettings(d.t, settings)
		d.Cluster.launchServers(serverSettings)
	}
	expandDir := func(text string) string { return strings.ReplaceAll(text, "DIR", d.Dir) }
	file := d.Path("coatcheck.toml")
	Must(d.t, os.WriteFile(file, []byte(expandDir("socket = 'DIR/s'\nadmin = 'unix:DIR/admin'\n"+settings)), 0o644))
	command := append(append([]string{}, d.Wrapper...), cmp.Or(d.Binary, Binary), "serve", "--config", file)
	if d.inheritedSocket != nil {
		command = append([]string{"sh", "-c", `LISTEN_FDS=1 LISTEN_PID=$$ exec "$0" "$@"`}, command...)
	}
	cmd := exec.Command(command[0], command[1:]...)
	if d.inheritedSocket != nil {
		cmd.ExtraFiles = []*os.File{d.inheritedSocket}
	}
	cmd.Env = Environment()
	for _, variable := range d.Env {
		cmd.Env = append(cmd.Env, expandDir(variable))
	}
	if d.User != 0 && d.Cluster != nil {
		d.Cluster.shareSecret(int(d.User))
	}
	if d.User != 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: d.User, Gid: d.User}}
	}
	var err error
	d.Process, err = Run(d.Path("daemon.log"), cmd)
	Must(d.t, err)
}

// Start starts the daemon and waits until it is ready.
func (d *Daemon) Start() {
	d.t.Helper()
	d.Launch()
	Eventually(d.t, Timeout, "the daemon is ready", func() (bool, string) {
		d.MustBeRunning()
		status, body := d.TryAdminGet("/readyz")
		return status == http.StatusOK, body
	})
}

// Kill sends SIGKILL to the daemon, and to its servers if it has its own, and waits until they exit.
func (d *Daemon) Kill() {
	nodes := []*Daemon{d}
	if d.ownsCluster {
		nodes = d.Nodes()
	}
	nodes = slices.DeleteFunc(nodes, func(node *Daemon) bool { return !node.Running() })
	for _, node := range nodes {
		node.Signal(syscall.SIGKILL)
	}
	for _, node := range nodes {
		<-node.exited
	}
}

// Restart stops the daemon gracefully and starts it again, after a rolling restart of its servers if
// it has its own.
func (d *Daemon) Restart() {
	d.t.Helper()
	if d.ownsCluster {
		d.Cluster.restartServers()
	}
	if code, _ := d.Stop(); code != 0 {
		d.t.Fatalf("daemon exited with code %d: %s", code, d.Tail())
	}
	d.Start()
}

// MustBeRunning fails the test if the daemon has exited.
func (d *Daemon) MustBeRunning() {
	d.t.Helper()
	if !d.Running() {
		d.t.Fatalf("daemon exited unexpectedly: %s", d.Tail())
	}
}

// MustFailToStart starts the daemon, asserts that it exits with code 1, and returns its error
// message.
func (d *Daemon) MustFailToStart() string {
	d.t.Helper()
	return d.MustExitWith(1)
}

// MustExitWith starts the daemon, asserts that it exits with the given code, and returns its error
// message.
func (d *Daemon) MustExitWith(want int) string {
	d.t.Helper()
	d.Launch()
	code, _ := d.Wait()
	lines := strings.Split(strings.TrimSpace(d.Log()), "\n")
	last := lines[len(lines)-1]
	if code != want || !strings.HasPrefix(last, "coatcheck: ") {
		d.t.Fatalf("daemon exited with code %d, want %d and an error message; last log line: %s", code, want, last)
	}
	return last
}

// EnableSocketActivation creates the client socket and passes it to the daemon at every start, like
// a systemd socket unit.
func (d *Daemon) EnableSocketActivation() {
	d.t.Helper()
	l, err := net.Listen("unix", d.Socket())
	Must(d.t, err)
	d.t.Cleanup(func() { l.Close() })
	Must(d.t, os.Chmod(d.Socket(), 0o666))
	d.inheritedSocket, err = l.(*net.UnixListener).File()
	Must(d.t, err)
	d.t.Cleanup(func() { d.inheritedSocket.Close() })
}

// Path returns the path of a file in the daemon's directory.
func (d *Daemon) Path(name string) string { return filepath.Join(d.Dir, name) }

// Socket returns the path of the daemon's socket.
func (d *Daemon) Socket() string { return d.Path("s") }

// AwaitLog waits until the daemon's log contains text.
func (d *Daemon) AwaitLog(text string) {
	d.t.Helper()
	d.AwaitOutput(d.t, text)
}

// TryAdminGet sends a GET request to the admin endpoint. On a transport error, status is 0 and body
// is the error message.
func (d *Daemon) TryAdminGet(path string) (status int, body string) {
	httpClient := &http.Client{Timeout: Timeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", d.Path("admin"))
		},
	}}
	r, err := httpClient.Get("http://admin" + path)
	if err != nil {
		return 0, err.Error()
	}
	defer r.Body.Close()
	content, err := io.ReadAll(r.Body)
	if err != nil {
		return 0, err.Error()
	}
	return r.StatusCode, string(content)
}

// AdminGet returns the body of an admin response. It fails the test unless the status is 200.
func (d *Daemon) AdminGet(path string) string {
	d.t.Helper()
	status, body := d.TryAdminGet(path)
	if status != http.StatusOK {
		d.t.Fatalf("%s: %d %s", path, status, body)
	}
	return body
}

// TryMetrics scrapes /metrics and returns the samples, keyed by name and labels. It returns nil if
// the scrape fails.
func (d *Daemon) TryMetrics() (metrics map[string]float64) {
	status, body := d.TryAdminGet("/metrics")
	if status != http.StatusOK {
		return nil
	}
	metrics = make(map[string]float64)
	for line := range strings.Lines(body) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if n, err := strconv.ParseFloat(value, 64); err == nil {
			metrics[name] = n
		}
	}
	return metrics
}

// Metric returns the value of a metric, or -1 if it is missing.
func (d *Daemon) Metric(name string) float64 {
	d.t.Helper()
	metrics := d.TryMetrics()
	if metrics == nil {
		d.t.Fatalf("failed to scrape metrics: %s", d.Tail())
	}
	if n, found := metrics[name]; found {
		return n
	}
	return -1
}

// AwaitMetric waits until a metric equals value.
func (d *Daemon) AwaitMetric(name string, value float64) {
	d.t.Helper()
	Eventually(d.t, Timeout, fmt.Sprintf("%s is %v", name, value), func() (bool, string) {
		n := d.Metric(name)
		return n == value, fmt.Sprint(n)
	})
}

// RSS returns the daemon's resident memory in bytes.
func (d *Daemon) RSS() int64 { return d.ReadMemoryStat(d.t, "VmRSS") }

// PeakRSS returns the daemon's peak resident memory in bytes.
func (d *Daemon) PeakRSS() int64 { return d.ReadMemoryStat(d.t, "VmHWM") }

// LimitMemory sets RLIMIT_DATA, so that the daemon crashes if it allocates more than bytes. The
// limit includes headroom for address space that the Go runtime reserves but does not use.
func (d *Daemon) LimitMemory(bytes uint64) {
	d.t.Helper()
	const reserve = 400 << 20
	limit := unix.Rlimit{Cur: bytes + reserve, Max: bytes + reserve}
	Must(d.t, unix.Prlimit(d.PID(), unix.RLIMIT_DATA, &limit, nil))
}
