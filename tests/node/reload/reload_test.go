// Package reload runs the ExecReload= commands of the packaged systemd unit against a real daemon,
// with the privileges that the unit grants.
package reload

import (
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const (
	unitFile  = "../../../tools/packaging/systemd/coatcheck.service"
	daemonUID = 23456
)

// asService runs a command with the user and the capability of the unit.
var asService = []string{
	"setpriv", "--reuid=" + strconv.Itoa(daemonUID), "--regid=" + strconv.Itoa(daemonUID), "--clear-groups",
	"--inh-caps=+chown", "--ambient-caps=+chown", "--pdeathsig=keep",
}

// service is a socket-activated daemon that is not root.
type service struct {
	*harness.Daemon
	t *testing.T
}

func newService(t *testing.T) *service {
	t.Helper()
	harness.SkipAgentRun(t, "it checks configuration files, which state their own role")
	check.RequireRoot(t, "run the daemon as another user")
	s := &service{Daemon: harness.NewDaemon(t, ""), t: t}
	s.Wrapper = asService
	harness.Must(t, os.Chown(s.Dir, daemonUID, daemonUID))
	s.EnableSocketActivation()
	return s
}

func (s *service) start(settings string) {
	s.t.Helper()
	s.Settings = settings
	s.Start()
}

// execReload runs the unit's commands until one fails, as systemd does. The socket and the admin
// endpoint are those of the harness, unless settings has others.
func (s *service) execReload(settings string) (output string, err error) {
	s.t.Helper()
	if !strings.HasPrefix(settings, "socket =") {
		settings = "socket = 'DIR/s'\n" + settings
	}
	if !strings.Contains(settings, "admin =") {
		settings = "admin = 'unix:DIR/admin'\n" + settings
	}
	file := s.Path("coatcheck.toml")
	harness.Must(s.t, os.WriteFile(file, []byte(strings.ReplaceAll(settings, "DIR", s.Dir)), 0o644))
	unit, err := os.ReadFile(unitFile)
	harness.Must(s.t, err)
	localize := strings.NewReplacer("/usr/bin/coatcheck", harness.Binary, "/etc/coatcheck/coatcheck.toml", file,
		"/bin/kill", "kill", "$MAINPID", strconv.Itoa(s.PID()))
	script := ""
	for line := range strings.Lines(string(unit)) {
		if command, found := strings.CutPrefix(line, "ExecReload="); found {
			script += localize.Replace(command)
		}
	}
	cmd := exec.Command(asService[0], slices.Concat(asService[1:], []string{"sh", "-ec", script})...)
	cmd.Env = harness.Environment()
	combined, err := cmd.CombinedOutput()
	return string(combined), err
}

// mustReload expects the daemon to stop, and its successor to become ready.
func (s *service) mustReload(settings string) {
	s.t.Helper()
	if output, err := s.execReload(settings); err != nil {
		s.t.Fatalf("the reload failed: %v: %s", err, output)
	}
	if code, _ := s.Wait(); code != 0 {
		s.t.Fatalf("the daemon exited with code %d", code)
	}
	s.start(settings)
}

// mustRefuse expects the reload to fail with all parts of a message, and the daemon to keep serving.
func (s *service) mustRefuse(settings string, parts ...string) {
	s.t.Helper()
	output, err := s.execReload(settings)
	if err == nil {
		s.t.Fatalf("the reload stopped the daemon: %s", output)
	}
	for _, part := range parts {
		if !strings.Contains(output, part) {
			s.t.Errorf("the output lacks %q: %s", part, output)
		}
	}
	s.AdminGet("/readyz")
}

func (s *service) writeSecret(name string) {
	s.t.Helper()
	harness.Must(s.t, os.WriteFile(s.Path(name), []byte(strings.Repeat("a", 64)), 0o600))
	harness.Must(s.t, os.Chown(s.Path(name), daemonUID, daemonUID))
}

// clusterSettings returns the settings of a cluster's only server.
func (s *service) clusterSettings(gossip, peer string) string {
	s.t.Helper()
	s.writeSecret("secret")
	return fmt.Sprintf("data = 'DIR/data'\n[cluster]\nrole = 'server'\nsecret_file = 'DIR/secret'\nreplicas = 1\n"+
		"bind = %q\nadvertise = %[1]q\npeer_bind = %q\n", gossip, peer)
}

// listen acts as another program, and returns its address.
func listen(t *testing.T, network, address string) string {
	t.Helper()
	l, err := net.Listen(network, address)
	harness.Must(t, err)
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

func freeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	defer l.Close()
	return l.Addr().String()
}

func TestReload_RefusesPortOfAnotherProgram(t *testing.T) {
	busy := listen(t, "tcp", "127.0.0.1:0")
	for setting, format := range map[string]string{"admin": "admin = %q", "resp": "resp = %q"} {
		t.Run(setting, func(t *testing.T) {
			s := newService(t)
			s.start("")
			s.mustRefuse(fmt.Sprintf(format, busy), setting+": ", busy, "another process")
		})
	}
}

// The daemon's own listener must not hide that of another program on the same port.
func TestReload_RefusesWildcardThatCoversAnotherProgram(t *testing.T) {
	s := newService(t)
	_, port, err := net.SplitHostPort(listen(t, "tcp", "127.0.0.2:0"))
	harness.Must(t, err)
	s.writeSecret("password")
	const password = "resp_password_file = 'DIR/password'\n"
	s.start(password + "resp = '127.0.0.1:" + port + "'")
	s.mustRefuse(password+"resp = '0.0.0.0:"+port+"'", "resp: ", "another process")
}

func TestReload_RefusesClusterPortOfAnotherProgram(t *testing.T) {
	tcp := listen(t, "tcp", "127.0.0.1:0")
	udp, err := net.ListenPacket("udp", freeAddress(t))
	harness.Must(t, err)
	defer udp.Close()
	for name, c := range map[string]struct{ setting, gossip, peer string }{
		"gossip over TCP": {setting: "cluster.bind", gossip: tcp, peer: freeAddress(t)},
		"gossip over UDP": {setting: "cluster.bind", gossip: udp.LocalAddr().String(), peer: freeAddress(t)},
		"peers":           {setting: "cluster.peer_bind", gossip: freeAddress(t), peer: tcp},
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			s.start("")
			s.mustRefuse(s.clusterSettings(c.gossip, c.peer), c.setting+": ", "another process")
		})
	}
}

func TestReload_RefusesOwnerThatCannotBeSet(t *testing.T) {
	const tenant = "[tenants.shop]\nsocket = 'DIR/shop'\n"
	for name, c := range map[string]struct{ before, after string }{
		"new socket":      {before: "", after: tenant},
		"existing socket": {before: tenant, after: tenant},
		"Redis socket":    {before: "", after: "[tenants.shop]\nresp = 'unix:DIR/shop'\n"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			s.start(c.before)
			s.mustRefuse(c.after+"owner = '12345'", "tenants.shop.", "only root can set the owner to 12345")
			if _, err := os.Lstat(s.Path("shop.new")); err == nil {
				t.Error("the check left its socket behind")
			}
		})
	}
}

func TestReload_RefusesSocketOfAnotherUser(t *testing.T) {
	for name, c := range map[string]struct {
		mode        fs.FileMode
		isListening bool
	}{
		"in use":                      {mode: 0o666, isListening: true},
		"stale and private":           {mode: 0o600},
		"stale in a sticky directory": {mode: 0o666},
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			s.start("")
			shared := harness.NewDir(t)
			harness.Must(t, os.Chmod(shared, 0o777|fs.ModeSticky))
			path := shared + "/shop"
			l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
			harness.Must(t, err)
			defer l.Close()
			harness.Must(t, os.Chmod(path, c.mode))
			if !c.isListening {
				l.SetUnlinkOnClose(false)
				l.Close()
			}
			s.mustRefuse(fmt.Sprintf("[tenants.shop]\nsocket = %q", path), "tenants.shop.socket: ", path)
		})
	}
}

func TestReload_RefusesSocketDirectoryThatBecameReadOnly(t *testing.T) {
	s := newService(t)
	harness.Must(t, os.Mkdir(s.Path("run"), 0o755))
	harness.Must(t, os.Chown(s.Path("run"), daemonUID, daemonUID))
	s.start("[tenants.shop]\nsocket = 'DIR/run/shop'")
	harness.Must(t, os.Chown(s.Path("run"), 0, 0))
	s.mustRefuse(s.Settings, "tenants.shop.socket: ", "make the directory writable")
}

func TestReload_RefusesToAbandonSocketOfSystemd(t *testing.T) {
	s := newService(t)
	s.start("")
	s.mustRefuse("socket = 'DIR/other'", "systemd passed a socket whose address no setting has")
}

// Any user can add lines to /proc/net/unix, with a newline in the name of an abstract socket.
func TestReload_IgnoresForgedSocketTable(t *testing.T) {
	s := newService(t)
	s.start("")
	var inherited syscall.Stat_t
	harness.Must(t, syscall.Stat(fmt.Sprintf("/proc/%d/fd/3", s.PID()), &inherited))
	for i := range 60 { // the table is in hash order, so some precede the real line and some follow it
		listen(t, "unix", fmt.Sprintf("@%d\na b c d e f %d /forged", i, inherited.Ino))
	}
	if output, err := s.execReload("socket = 'DIR/other'"); err == nil || strings.Contains(output, "/forged") {
		t.Errorf("got %v and %q, want a refusal without the forged path", err, output)
	}
	s.mustReload("")
}

func TestReload_RefusesUnusablePathsAndModes(t *testing.T) {
	const tenant = "[tenants.shop]\nsocket = 'DIR/shop'\n"
	for name, c := range map[string]struct{ settings, message string }{
		"dangling data link":    {settings: "data = 'DIR/dangling'", message: "data directory"},
		"below a dangling link": {settings: "data = 'DIR/dangling/data'", message: "data directory"},
		"alias of a socket":     {settings: tenant + "resp = 'unix:DIR/alias/shop'", message: "also used by tenants.shop.socket"},
		"mode without owner":    {settings: tenant + "mode = '0060'", message: "owner needs write permission"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			harness.Must(t, os.Symlink("missing/data", s.Path("dangling")))
			harness.Must(t, os.Symlink(".", s.Path("alias")))
			s.start("")
			s.mustRefuse(c.settings, c.message)
		})
	}
}

func TestReload_RefusesDataDirectoryOfAnotherDaemon(t *testing.T) {
	s, other := newService(t), newService(t)
	s.start("data = 'DIR/data'")
	other.start("data = 'DIR/data'")
	s.mustRefuse(fmt.Sprintf("data = %q", other.Path("data")), "another daemon uses this directory")
}

// Root leaves such a file behind by running the daemon or by copying the data directory.
func TestReload_RefusesLivenessFileOfRoot(t *testing.T) {
	s := newService(t)
	s.start("data = 'DIR/data'\n")
	harness.Must(t, os.WriteFile(s.Path("data/liveness-shop"), nil, 0o600))
	s.mustRefuse(s.Settings+"[tenants.shop]\nsocket = 'DIR/shop'", "liveness-shop", "permission denied")
}

// An agent without a data directory creates its liveness files next to the socket of systemd.
func TestReload_RefusesAgentThatCannotCreateLivenessFile(t *testing.T) {
	s := newService(t)
	s.writeSecret("secret")
	admin := harness.NewDir(t)
	harness.Must(t, os.Chown(admin, daemonUID, daemonUID))
	s.start("")
	harness.Must(t, os.Chown(s.Dir, 0, 0))
	settings := "admin = 'unix:%s/admin'\n[cluster]\nrole = 'agent'\nsecret_file = 'DIR/secret'\nservers = ['127.0.0.1:1']"
	s.mustRefuse(fmt.Sprintf(settings, admin), "create liveness file", "permission denied")
}

func TestReload_AcceptsWhatTheDaemonHolds(t *testing.T) {
	s := newService(t)
	s.start("")
	settings := fmt.Sprintf("data = 'DIR/data'\nresp = %q\nresp_password_file = 'DIR/password'\n", freeAddress(t)) +
		"[tenants.shop]\nsocket = 'DIR/shop'\nresp = 'unix:DIR/shop-resp'\ngroup = '12345'\n"
	s.writeSecret("password")
	s.mustReload(settings)
	s.mustReload(settings)
	s.mustReload(strings.Replace(settings, "127.0.0.1", "localhost", 1))
	s.mustReload("")
	s.mustReload(settings) // the tenant's socket is now stale
}

func TestReload_AcceptsWildcardForPortOfTheDaemon(t *testing.T) {
	s := newService(t)
	s.writeSecret("password")
	settings := fmt.Sprintf("resp = %q\nresp_password_file = 'DIR/password'\n", freeAddress(t))
	s.start(settings)
	// The successor is not started, because tests listen only on loopback addresses.
	if output, err := s.execReload(strings.Replace(settings, "127.0.0.1", "0.0.0.0", 1)); err != nil {
		t.Errorf("the reload failed: %v: %s", err, output)
	}
}

func TestReload_AcceptsPortsOfClusterServer(t *testing.T) {
	s := newService(t)
	s.Settings = s.clusterSettings(freeAddress(t), freeAddress(t))
	s.Launch()
	s.AwaitLog("msg=ready") // without a bootstrap, /readyz fails
	if output, err := s.execReload(s.Settings); err != nil {
		t.Errorf("the reload failed: %v: %s", err, output)
	}
}
