package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// These tests restart the daemons as an operator without systemd would. tests/dist/deb has the same
// commands on the real packages.

const askForRestart = "Restart the daemon"

// setupRun is a running `coatcheck cluster init` or `join`.
type setupRun struct {
	*harness.Process
	host     *guideHost
	restarts int // those that it has asked for, and got
}

func (h *guideHost) startSetup(arguments string) *setupRun {
	if strings.Contains(arguments, "init") || strings.Contains(arguments, "--server") {
		arguments = strings.Replace(arguments+" ", " ", " --name "+h.name+" ", 1)
	}
	if strings.HasPrefix(arguments, "join") && !strings.Contains(arguments, "<") {
		arguments += " < token"
	}
	return &setupRun{Process: h.startCommand("coatcheck cluster " + arguments), host: h}
}

// finish restarts the daemon whenever the command asks for it, and returns the command's output.
func (r *setupRun) finish(wantCode int) string {
	t := r.host.cluster.t
	t.Helper()
	harness.Eventually(t, 2*waitTimeout, "the command exits", func() (bool, string) {
		if strings.Count(r.Log(), askForRestart) > r.restarts {
			r.restarts++
			r.host.restart()
		}
		return !r.Running(), r.Log()
	})
	if code, _ := r.Wait(); code != wantCode {
		t.Fatalf("%s: the command exited with code %d, want %d:\n%s", r.host, code, wantCode, r.Log())
	}
	return r.Log()
}

func (h *guideHost) restart() {
	h.Stop()
	h.serve()
}

func (h *guideHost) mustSetUp(arguments string, want ...string) {
	h.cluster.t.Helper()
	mustContain(h.cluster.t, h.startSetup(arguments).finish(0), want...)
}

// mustRefuse expects a failure that leaves the host as it was.
func (h *guideHost) mustRefuse(arguments string, want ...string) string {
	t := h.cluster.t
	t.Helper()
	before, pid := h.snapshot(), h.PID()
	output := h.startSetup(arguments).finish(1)
	mustContain(t, output, want...)
	if after := h.snapshot(); after != before || pid != h.PID() {
		t.Errorf("%s changed from\n%s\nto\n%s", arguments, before, after)
	}
	return output
}

// snapshot describes what a setup changes.
func (h *guideHost) snapshot() string {
	text := h.readFile("coatcheck.toml")
	for _, pattern := range []string{"coatcheck.toml.*", "cluster.secret", "data/SETUP", "data/cluster", "data/before-*"} {
		names, _ := filepath.Glob(h.Path(pattern))
		text += strings.Join(names, "\n")
	}
	return text
}

func (h *guideHost) readFile(name string) string {
	text, err := os.ReadFile(h.Path(name))
	harness.Must(h.cluster.t, err)
	return string(text)
}

func (h *guideHost) writeFile(name, text string) {
	harness.Must(h.cluster.t, os.WriteFile(h.Path(name), []byte(text), 0o600))
}

func mustContain(t testing.TB, text string, want ...string) {
	t.Helper()
	for _, part := range want {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

func (h *guideHost) giveToken(others ...*guideHost) {
	token := h.follow("coatcheck cluster token")
	for _, other := range others {
		other.writeFile("token", token)
	}
}

func (h *guideHost) mustHaveValue(key, want string) {
	h.cluster.t.Helper()
	if got := h.callWithRetry("kv.get", "key", key); fmt.Sprintf("%s", got) != want {
		h.cluster.t.Errorf("%s: %s is %q, want %q", h, key, got, want)
	}
}

// newSetupHosts starts standalone daemons, of which the first has a value.
func newSetupHosts(t *testing.T, count int) []*guideHost {
	t.Parallel()
	hosts := newGuideHosts(t, newCluster(t, config{servers: count, netns: true}))
	hosts[0].callWithRetry("kv.set", "key", "k", "value", "v")
	return hosts
}

// startSetupHosts also runs init on the first host, and gives its token to the others.
func startSetupHosts(t *testing.T, count int) []*guideHost {
	hosts := newSetupHosts(t, count)
	hosts[0].mustSetUp("init 10.0.0.1")
	hosts[0].giveToken(hosts...)
	return hosts
}

func TestSetup_JoinsAgentOnce(t *testing.T) {
	hosts := startSetupHosts(t, 2)
	web1, web2 := hosts[0], hosts[1]
	web2.MustCall("kv.set", "key", "cached", "value", "v", "evictable", true)
	web2.mustSetUp("join", "is an agent")
	web2.mustHaveValue("k", "v")

	before := web1.snapshot() + web2.snapshot()
	web1.mustSetUp("init 10.0.0.1", "already")
	web2.mustSetUp("join", "is an agent")
	if after := web1.snapshot() + web2.snapshot(); after != before {
		t.Errorf("the repetition changed\n%s\nto\n%s", before, after)
	}
	web2.mustRefuse("init 10.0.0.2", "is a cluster agent already")
}

// heldLease outlasts the restart on a busy machine, and is short enough to wait for.
const heldLease = 2 * lease

// The commands are those of the guide. A request holds its session throughout, and the lock must stay
// held for longer than its lease, which only renewals by the new server achieve.
// Whatever the prompt leaves unread goes to the shell, which shows it and keeps it in its history.
func TestSetup_PromptTakesAllOfAPaste(t *testing.T) {
	check.Slow(t)
	h := startSetupHosts(t, 2)[1]
	keyboard, path := harness.OpenPTY(t)
	run := h.startSetup("join < " + path)
	run.AwaitOutput(t, "Paste the line")
	token := h.readFile("token")
	_, err := keyboard.WriteString("\n'" + token[:40] + "\n" + strings.TrimSpace(token[40:]) + "'\n")
	check.Must(t, err)
	mustContain(t, run.finish(0), "This host is an agent")
}

func TestSetup_GrowsLiveSiteAsInGuide(t *testing.T) {
	check.Slow(t)
	hosts := newSetupHosts(t, 5)
	web1, web2, db1, web3, early := hosts[0], hosts[1], hosts[2], hosts[3], hosts[4]
	for _, h := range hosts {
		// PHP's user is in no group of the daemon, and the test inspects its sessions.
		h.configure("socket_mode = '0666'\n[session]\nuser_aliases = ['*=test']")
		h.restart()
		h.callWithRetry("kv.get", "key", "k")
		h.pool = harness.StartPool(t, h.Dir, harness.PoolConfig{Workers: 10, Ini: append(h.SessionIni(),
			fmt.Sprint("coatcheck.lock_lease=", heldLease.Seconds()))})
	}
	var sessions []*session
	for range 16 {
		sessions = append(sessions, &session{id: randomHex(), viaPHP: true})
	}
	site := web1.cluster.newWorkload(withMaxStall(harness.HalfLease, "the site", sessions))
	site.attach(web1.node)
	site.awaitProgress()
	harness.MkdirForWorkers(t, web1.Path("holder"))
	id, pidFile, resumeFile := randomHex(), web1.Path("holder/pid"), web1.Path("holder/resume")
	response := make(chan *harness.Response, 1)
	go func() { response <- web1.pool.Get(id, "count.php", "pid_file="+pidFile, "resume_file="+resumeFile) }()
	harness.Eventually(t, waitTimeout, "the request holds its session", func() (bool, string) {
		_, err := os.Stat(pidFile)
		return err == nil, fmt.Sprint(err)
	})

	guide := guideBlocks(t, "cluster.md", "Set up a cluster", 4)
	var commands []string
	for line := range strings.Lines(guide[0] + guide[2]) {
		_, command, _ := strings.Cut(strings.TrimSpace(line), "$ sudo coatcheck cluster ")
		commands = append(commands, command)
	}
	from := site.now()
	site.runFault("the setup", func() {
		web1.mustSetUp(commands[0], "no redundancy")
		web1.giveToken(hosts...)
		early.mustSetUp("join")
		web2.mustSetUp(commands[2], web2.address, "no redundancy yet", "such as the database's")
		site.attach(web2.node)
		mustContain(t, web1.follow("coatcheck members"), "non-member", "1 replicas")
		db1.mustSetUp(commands[3], strings.Replace(guide[1], "db1, web1, web2", "web1, web2, web3", 1))
		web3.mustSetUp(commands[4])
		site.attach(web3.node)
		web3.Dial("s").MustFail(client.Busy, "wait_timeout", "session.open",
			"id", id, "token", "contender", "wait_ms", (heldLease + lease).Milliseconds())
	})
	site.checkNoFailures(from)
	mustContain(t, web1.follow("coatcheck members --json"), `"version":2`, `"replicas":3`)
	harness.Must(t, os.WriteFile(resumeFile, nil, 0o644))
	(<-response).MustBeOK(t)
	if n := web2.pool.Get(id, "count.php").MustBeOK(t).Number("n"); n != 2 {
		t.Errorf("the request after the lock holder counted %d, want 2", n)
	}
	site.verify()
	backups, _ := filepath.Glob(web1.Path("data-backups/*.tar"))
	web1.follow("coatcheck restore --dry-run " + strings.Join(backups, " "))

	late := newGuideHost(t, web1.cluster.newNode(roleAgent), "late")
	late.configure("[session]\nuser_aliases = ['*=test']")
	web1.giveToken(late)
	vanish(web1.node)
	// The early agent was given only the first host.
	for _, h := range []*guideHost{web2, db1, web3, early} {
		h.restart()
		h.mustHaveValue("k", "v")
	}
	late.mustSetUp("join", "web1 is down")
	late.mustHaveValue("k", "v")
}

func TestSetup_NamesEachClosedPort(t *testing.T) {
	check.Slow(t)
	hosts := startSetupHosts(t, 3)
	web1, web2, agent := hosts[0], hosts[1], hosts[2]
	agent.configureName()
	agent.mustSetUp("join")
	for _, c := range []struct {
		from, to       *guideHost
		protocol, port string
		want           string
	}{
		{web2, web1, "TCP", "7947", "this host cannot reach a server"},
		{web2, web1, "TCP", "7946", "this host cannot reach web1"},
		{web2, web1, "UDP", "7946", "this host cannot reach web1"},
		{web1, web2, "TCP", "7947", "web1 cannot reach this host"},
		{web1, web2, "TCP", "7946", "web1 cannot reach this host"},
		{web1, web2, "UDP", "7946", "web1 cannot reach this host"},
		{agent, web2, "TCP", "7947", "web3 cannot reach this host"},
	} {
		c.to.run(fmt.Sprintf("iptables -w -A INPUT -s %s -p %s --dport %s -j DROP", c.from.address, c.protocol, c.port))
		output := web2.mustRefuse("join --server", fmt.Sprintf("%s: open %s port %s on %s", c.want, c.protocol, c.port, c.to.address))
		if strings.Count(output, "cannot reach") != 1 {
			t.Errorf("an open port was reported:\n%s", output)
		}
		c.to.heal()
	}
	web2.mustSetUp("join --server")
}

func TestSetup_RefusesWhatWouldNotWork(t *testing.T) {
	check.Slow(t)
	hosts := newSetupHosts(t, 3)
	web1, web2, stranger := hosts[0], hosts[1], hosts[2]
	web1.writeFile("journal.keys", strings.Repeat("ab", 32))
	web1.configure(`site_user = "root"
resp = "unix:/etc/coatcheck/resp"
[journal]
key_file = "/etc/coatcheck/journal.keys"
[limits]
max_frame = "32MiB"
[session]
user_aliases = ["deploy=root"]
[tenants.shop]
socket = "/etc/coatcheck/shop.sock"
memory_limit = "64MiB"`)
	web1.restart()
	web1.callWithRetry("kv.set", "key", "large", "value", randomHex()+strings.Repeat("x", 900))
	for i := range 200 {
		web1.MustCall("kv.set", "key", fmt.Sprint(i), "value", strings.Repeat("customer", 100))
	}
	web1.mustRefuse("init 10.0.0.1", "CROSSSLOT", "split_transactions = true")
	web1.configure("[redis]\nsplit_transactions = false")
	web1.mustRefuse("init 10.0.0.9", "not an address of this host", web1.address)
	web1.mustRefuse("init localhost", "other hosts cannot reach")
	web1.mustSetUp("init 10.0.0.1")

	stranger.mustSetUp("init 10.0.0.3")
	web1.giveToken(web2, stranger)
	stranger.mustRefuse("join --server", "another cluster")
	token := web2.readFile("token")
	web2.writeFile("truncated", token[:len(token)-9])
	web2.mustRefuse("join < truncated", "truncated")
	web2.mustRefuse("join < /dev/null", "empty")
	if output := web2.startSetup("join " + strings.TrimSpace(token)).finish(2); strings.Contains(output, token[20:40]) {
		t.Errorf("the token was printed: %s", output)
	}

	_, lines, _ := strings.Cut(web2.mustRefuse("join --server", "site_user", "user_aliases", "max_frame", "[tenants.shop]"), "again:\n")
	web2.configure(strings.TrimSuffix(lines, "Nothing was changed\n"))
	web2.name = "web1"
	web2.mustRefuse("join --server", "has a server named web1 already")
	web2.name = "web2"
	web2.configure("[memory]\nlimit = '64KiB'")
	web2.mustRefuse("join --server", "cannot hold")
	web2.configure("[memory]\nlimit = '128MiB'")
	web2.MustCall("kv.set", "key", "own", "value", "v")
	web2.Dial("s").MustCall("lock.acquire", "name", "job", "token", "t", "lease_ms", 600_000)
	web2.mustRefuse("join --server", "sessions: 0, locks: 1, values other than cache entries: 1", "--discard")

	web2.writeFile("token", " \t"+token[:50]+" \r\n"+strings.TrimSpace(token[50:])+"\r\n")
	web2.mustSetUp("join --server --discard", "lowers the cluster's memory limit", "encrypts its journals", "values other than cache entries: 1")
	mustContain(t, web2.readFile("coatcheck.toml"), "key_file = \""+web2.Path("journal.keys"), "# Encryption at rest.")
	web1.follow("coatcheck cluster add web2")
	web2.follow("grep -qr . /var/lib/coatcheck/journal-*; ! grep -qr customer /var/lib/coatcheck")

	web1.follow("for step in add use drop; do coatcheck cluster rotate-secret $step /etc/coatcheck/cluster.secret; done")
	fresh := newGuideHost(t, web1.cluster.newNode(roleAgent), "fresh")
	fresh.writeFile("token", strings.SplitN(token, "\n", 2)[0])
	fresh.mustRefuse("join", "does not accept the token's secret")
}

func TestSetup_KeepsSessionThatArrivesAfterTheCount(t *testing.T) {
	check.Slow(t)
	web2 := startSetupHosts(t, 2)[1]
	before := web2.snapshot()
	run := web2.startSetup("join")
	run.AwaitOutput(t, askForRestart)
	web2.MustCall("kv.set", "key", "late", "value", "v")
	mustContain(t, run.finish(1), "values other than cache entries: 1", "previous settings and data")
	web2.mustHaveValue("late", "v")
	if after := web2.snapshot(); after != before {
		t.Errorf("the host changed from\n%s\nto\n%s", before, after)
	}
}

func TestSetup_RestoresHostWhoseNodeDoesNotComeUp(t *testing.T) {
	check.Slow(t)
	web2 := startSetupHosts(t, 2)[1]
	web2.MustCall("kv.set", "key", "own", "value", "v")
	before := web2.snapshot()
	run := web2.startSetup("join --server --discard")
	run.AwaitOutput(t, askForRestart)
	web2.run("iptables -w -A INPUT -i eth0 -j DROP")
	mustContain(t, run.finish(1), "previous settings and data", "open TCP port 7947")
	web2.mustHaveValue("own", "v")
	if after := web2.snapshot(); after != before {
		t.Errorf("the host changed from\n%s\nto\n%s", before, after)
	}
	web2.heal()
	web2.mustSetUp("join --server --discard")
	web2.mustHaveValue("k", "v")
}

func TestSetup_SurvivesInterruptions(t *testing.T) {
	check.Slow(t)
	hosts := newSetupHosts(t, 3)
	web1, web2, db1 := hosts[0], hosts[1], hosts[2]
	interruptBeforeRestart := func(h *guideHost, arguments string) {
		before := h.snapshot()
		run := h.startSetup(arguments)
		run.AwaitOutput(t, askForRestart)
		mustContain(t, h.startSetup(arguments).finish(1), "another cluster init or join is running")
		run.restarts++
		run.Signal(syscall.SIGINT)
		mustContain(t, run.finish(1), "previous settings and data")
		if after := h.snapshot(); after != before {
			t.Errorf("Ctrl-C changed the host from\n%s\nto\n%s", before, after)
		}
	}
	killBeforeRestart := func(h *guideHost, arguments string) {
		run := h.startSetup(arguments)
		run.AwaitOutput(t, askForRestart)
		run.Kill()
		h.restart()
	}
	interruptBeforeRestart(web1, "init 10.0.0.1")
	killBeforeRestart(web1, "init 10.0.0.1")
	harness.Eventually(t, waitTimeout, "the error names the remedy", func() (bool, string) {
		_, err := web1.Call("session.open", "id", randomHex(), "token", "t")
		return err != nil && strings.Contains(err.Error(), "coatcheck cluster init "+web1.address+":7946"), fmt.Sprint(err)
	})
	web1.mustRefuse("join < /dev/null", "cluster init")
	web1.mustSetUp("init 10.0.0.1:7946", "Continuing")
	web1.mustHaveValue("k", "v")

	web1.giveToken(hosts...)
	interruptBeforeRestart(web2, "join --server")
	killBeforeRestart(web2, "join --server")
	web2.mustSetUp("join --server", "no redundancy yet")

	// Once the daemon has stopped, neither Ctrl-C nor a lost terminal ends the command before the node serves.
	run := db1.startSetup("join --server")
	run.AwaitOutput(t, askForRestart)
	run.restarts++
	db1.mustStop()
	run.Signal(syscall.SIGINT)
	run.Signal(syscall.SIGHUP)
	run.AwaitOutput(t, "this step continues")
	db1.serve()
	mustContain(t, run.finish(1), "interrupted", "serves its site from the cluster")
	db1.mustHaveValue("k", "v")
	db1.mustSetUp("join --server", "survives the loss of any one")
}

func TestSetup_BootstrapsDespiteInterruption(t *testing.T) {
	check.Slow(t)
	web1 := newSetupHosts(t, 1)[0]
	run := web1.startSetup("init 10.0.0.1")
	run.AwaitOutput(t, askForRestart)
	run.restarts++
	web1.mustStop()
	run.Signal(syscall.SIGINT)
	run.AwaitOutput(t, "this step continues")
	run.Signal(syscall.SIGHUP)
	web1.serve()
	run.finish(0)
	web1.mustHaveValue("k", "v")
}

func TestSetup_JoinsConcurrentlyAndNeverAddsRemovedServer(t *testing.T) {
	check.Slow(t)
	hosts := startSetupHosts(t, 5)
	web1, web2, web3, twin, agent := hosts[0], hosts[1], hosts[2], hosts[3], hosts[4]
	twin.name = web2.name
	runs := []*setupRun{web2.startSetup("join --server"), web3.startSetup("join --server")}
	for _, run := range runs {
		run.AwaitOutput(t, askForRestart)
	}
	twin.mustRefuse("join --server", "another host is joining as server web2")
	for _, run := range runs {
		run.restarts++
		run.host.restart()
	}
	mustContain(t, runs[0].finish(0)+runs[1].finish(0), "survives the loss of any one")
	twin.mustRefuse("join --server", "has a server named web2 already")

	web1.follow("coatcheck cluster set-replicas 1; coatcheck cluster remove web2; coatcheck cluster remove web3")
	web2.mustSetUp("join --server", "is not a member")
	agent.mustSetUp("join")
	agent.mustSetUp("join --server", "no redundancy yet", "web2 was removed")
	twin.name = "web4"
	twin.mustSetUp("join --server", "The servers are web1, web4, web5.")
	twin.mustHaveValue("k", "v")
}

func TestSetup_ResultSurvivesRollbackButNotLostSettings(t *testing.T) {
	previous := harness.PreviousRelease(t)
	hosts := startSetupHosts(t, 4)
	packaged := hosts[3].readFile("coatcheck.toml")
	hosts[1].mustSetUp("join --server")
	hosts[2].mustSetUp("join --server")
	agent := hosts[3]
	agent.mustSetUp("join")
	for _, h := range hosts {
		h.follow("coatcheck cluster safe-to-stop --wait 1m")
		h.Binary = previous.Binary
		h.restart()
		h.mustHaveValue("k", "v")
	}

	agent.Binary = ""
	settings := agent.readFile("data/SETUP")
	agent.writeFile("coatcheck.toml", packaged)
	output, _ := agent.command("coatcheck check-config").CombinedOutput()
	mustContain(t, string(output), "settings are missing", "To leave the cluster")
	agent.restart()
	if code, _ := agent.Wait(); code != 66 {
		t.Errorf("the daemon exited with code %d, want 66: %s", code, agent.Tail())
	}
	_, table, _ := strings.Cut(settings, "[cluster]")
	agent.writeFile("coatcheck.toml", packaged+"[cluster]"+table)
	agent.serve()
	agent.mustHaveValue("k", "v")
}
