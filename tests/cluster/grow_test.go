package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// conversion follows the guide from a standalone daemon that serves a site to a cluster.
type conversion struct {
	t      *testing.T
	live   *guideHost
	others []*guideHost
	site   *workload

	// The guide's code blocks.
	listen, probe, members, bootstrap, reload, revert string
	serverSettings, applySettings                     string
}

func startConversion(t *testing.T, hosts int) *conversion {
	check.Slow(t)
	t.Parallel()
	setup := guideBlocks(t, "cluster.md", "Three servers", 5)
	steps := guideBlocks(t, "cluster.md", "Converting a live daemon", 7)
	c := &conversion{
		t: t, serverSettings: setup[1], applySettings: setup[2],
		listen: steps[1], probe: steps[2], members: steps[3], bootstrap: steps[4], reload: steps[5], revert: steps[6],
	}
	cl := newCluster(t, config{servers: hosts, netns: true})
	all := newGuideHosts(t, cl)
	c.live, c.others = all[0], all[1:]
	c.live.follow(setup[0])
	for _, h := range all {
		h.copyFrom(c.live, "cluster.secret")
		// PHP's user is in no group of the daemon, and the test inspects its sessions.
		h.configure("socket_mode = '0666'\n[session]\nuser_aliases = ['*=test']")
	}
	c.live.follow("systemctl reload coatcheck")
	c.live.callWithRetry("kv.set", "key", "k", "value", "v")
	c.live.pool = harness.StartPool(t, c.live.Dir, harness.PoolConfig{Workers: 10, Ini: append(c.live.SessionIni(),
		fmt.Sprint("coatcheck.lock_lease=", heldLease.Seconds()))})

	var sessions []*session
	for range 16 {
		sessions = append(sessions, &session{id: randomHex(), viaPHP: true})
	}
	c.site = cl.newWorkload(withMaxStall(harness.HalfLease, "the site", sessions))
	c.site.attach(c.live.node)
	c.site.awaitProgress()
	c.live.follow(steps[0])
	return c
}

// heldLease outlasts the reload on a busy machine, and is short enough to wait for.
const heldLease = 2 * lease

func (c *conversion) startOtherServers() {
	for _, h := range c.others {
		h.configureServer(c.serverSettings)
		h.follow(c.applySettings)
	}
	harness.Eventually(c.t, waitTimeout, "both new servers are alive", func() (bool, string) {
		output, err := c.others[0].command(c.members).CombinedOutput()
		return err == nil && strings.Count(string(output), " yes ") == 2, string(output)
	})
}

// startBootstrap runs the command on web2, and returns once it is waiting.
func (c *conversion) startBootstrap(command string) *harness.Process {
	bootstrap := c.others[0].startCommand(command)
	harness.Eventually(c.t, waitTimeout, "the bootstrap is waiting", func() (bool, string) {
		return strings.Contains(bootstrap.Log(), "waiting:"), bootstrap.Log()
	})
	return bootstrap
}

func (c *conversion) reloadAsServer() {
	c.live.configureServer(c.serverSettings)
	c.live.follow(c.reload)
}

// convert reloads the live daemon while a request holds its session. No request may fail, and the
// lock must stay held for longer than its lease, which only renewals by the new server achieve.
func (c *conversion) convert(bootstrapCommand string) {
	t := c.t
	harness.MkdirForWorkers(t, c.live.Path("holder"))
	id, pidFile, resumeFile := randomHex(), c.live.Path("holder/pid"), c.live.Path("holder/resume")
	response := make(chan *harness.Response, 1)
	go func() { response <- c.live.pool.Get(id, "count.php", "pid_file="+pidFile, "resume_file="+resumeFile) }()
	harness.Eventually(t, waitTimeout, "the request holds its session", func() (bool, string) {
		_, err := os.Stat(pidFile)
		return err == nil, fmt.Sprint(err)
	})

	bootstrap := c.startBootstrap(bootstrapCommand)
	from := c.site.now()
	c.site.runFault("the conversion", func() {
		c.reloadAsServer()
		if code, _ := bootstrap.Wait(); code != 0 {
			t.Fatalf("the bootstrap exited with code %d", code)
		}
		c.others[0].Dial("s").MustFail(client.Busy, "wait_timeout", "session.open",
			"id", id, "token", "contender", "wait_ms", (heldLease + lease).Milliseconds())
	})
	c.site.checkNoFailures(from)

	harness.Must(t, os.WriteFile(resumeFile, nil, 0o644))
	(<-response).MustBeOK(t)
	if n := c.live.pool.Get(id, "count.php").MustBeOK(t).Number("n"); n != 2 {
		t.Errorf("the request after the lock holder counted %d, want 2", n)
	}
	if value := c.others[0].MustCall("kv.get", "key", "k"); fmt.Sprintf("%s", value) != "v" {
		t.Errorf("the standalone daemon's value is %q in the cluster", value)
	}
	c.site.verify()
}

func TestGuide_ConvertsLiveDaemonToThreeServers(t *testing.T) {
	c := startConversion(t, 3)
	c.startOtherServers()
	c.convert(c.bootstrap)
	c.live.checkReplicasEqual()
}

func TestGuide_ConvertsLiveDaemonToOneServerWithAgent(t *testing.T) {
	c := startConversion(t, 2)
	steps := guideBlocks(t, "cluster.md", "Servers plus agents", 2)
	c.others[0].configure(steps[0])
	c.others[0].follow(steps[1])
	c.serverSettings += "replicas = 1\n"
	c.convert("coatcheck cluster bootstrap web1")
}

// The operator ignores the firewall check, goes back to a standalone daemon, and tries again.
func TestGuide_RevertsConversionThatFirewallBlocks(t *testing.T) {
	c := startConversion(t, 3)
	check.RequireProgram(t, "nc")
	var listeners []*harness.Process
	for _, h := range append([]*guideHost{c.live}, c.others...) {
		for line := range strings.Lines(c.listen) {
			listeners = append(listeners, h.startCommand(strings.TrimSuffix(line, "&\n")))
		}
	}
	isOpen := func() (bool, string) {
		output, err := c.others[0].command(c.probe).CombinedOutput()
		return err == nil && strings.Count(string(output), "succeeded") == 6, string(output)
	}
	harness.Eventually(t, waitTimeout, "the firewall check passes", isOpen)
	c.live.run("iptables -w -A INPUT -i eth0 -j DROP")
	if open, output := isOpen(); open {
		t.Errorf("the check missed the firewall: %s", output)
	}
	for _, listener := range listeners {
		listener.Stop()
	}

	c.startOtherServers()
	bootstrap := c.startBootstrap(c.bootstrap)
	c.reloadAsServer()
	c.live.awaitCLI("not bootstrapped", "members")
	c.live.pool.Get(randomHex(), "count.php", "ini[coatcheck.lock_wait]=1").MustWarn(t, "session")
	bootstrap.Stop()
	c.live.follow(c.revert)
	c.site.awaitProgress()

	c.live.heal()
	c.convert(c.bootstrap)
}

// Both new servers crash as soon as the cluster exists.
func TestGuide_CompletesInterruptedConversion(t *testing.T) {
	c := startConversion(t, 3)
	c.startOtherServers()
	bootstrap := c.startBootstrap(c.bootstrap)
	c.reloadAsServer()
	c.live.AwaitLog("cluster membership updated")
	for _, h := range c.others {
		h.Kill()
	}
	bootstrap.Stop()
	if output := c.live.follow(c.members); strings.Contains(output, "not bootstrapped") {
		t.Fatalf("the guide would have the operator go back to a standalone daemon:\n%s", output)
	}

	for _, h := range c.others {
		h.serve()
	}
	c.others[0].follow(c.bootstrap)
	c.site.awaitProgress()
	c.site.verify()
	c.live.checkReplicasEqual()
}
