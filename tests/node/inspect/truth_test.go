package inspect

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// listReports returns what the status page, top and doctor say.
func listReports(d *harness.Daemon) map[string]string {
	reports := map[string]string{"the status page": d.AdminGet("/")}
	for _, command := range []string{"top", "doctor"} {
		output, _ := exec.Command(harness.Binary, command, "--socket", d.Socket()).CombinedOutput() // a warning fails doctor
		reports[command] = string(output)
	}
	return reports
}

func TestReports_NameVanishedAgentUntilItReturns(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	harness.SkipAgentRun(t, harness.OwnCluster)
	c := harness.StartCluster(t, "")
	var agents []*harness.Daemon
	for i := range 4 {
		agents = append(agents, c.StartAgent(fmt.Sprintf("cluster.name = 'web%d'\n", i+1)))
	}
	observer, waiter, paused, retired := agents[0], agents[1], agents[2], agents[3]
	observer.Dial("s").MustCall("lock.acquire", "name", "nightly", "token", "t", "bound", true)
	harness.StartProcess(t, waiter.Path("waiter.log"),
		exec.Command(harness.Binary, "lock", "run", "--socket", waiter.Socket(), "--wait", "5m", "nightly", "--", "true"))
	awaitText := func(report, want string, isPresent bool) {
		t.Helper()
		for _, node := range []*harness.Daemon{observer, c.Servers[1]} {
			harness.Eventually(t, harness.Timeout, fmt.Sprintf("%s has %q: %v", report, want, isPresent), func() (bool, string) {
				text := listReports(node)[report]
				return strings.Contains(text, want) == isPresent, text
			})
		}
	}
	awaitText("top", "Lock waiters: 1 on all nodes  ", true)

	retired.Stop()
	paused.Pause(t)
	for _, report := range []string{"the status page", "top", "doctor"} {
		awaitText(report, "agent web3 at 127.", true)
	}
	awaitText("the status page", "1 <small class=\"bad\">on all nodes but web3</small>", true)
	awaitText("the status page", "no response from web3.", true)
	awaitText("top", "on all nodes but web3  ", true)

	paused.Resume()
	awaitText("doctor", "vanished", false)
	paused.Kill()
	awaitText("doctor", "agent web3 at 127.", true)
	paused.Start()
	awaitText("doctor", "vanished", false)
}

func TestReports_PrintCommandsThatReleaseEachLock(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, "tenants.shop.socket = 'DIR/shop'\n")
	site, shop := d.Dial("s"), d.Dial("shop")
	site.MustCall("session.open", "id", "abc", "token", "t")
	shop.MustCall("session.open", "id", "abc", "token", "t", "prefix", "p")
	site.MustCall("lock.acquire", "name", "--it's `touch injected` $(touch injected)\n\xff!", "token", "t")
	shop.MustCall("lock.acquire", "name", "a b", "bucket", "laravel:shop|é", "token", "t")
	listCommands := func() (commands []string) {
		output, err := exec.Command(harness.Binary, "top", "--json", "--socket", d.Socket()).Output()
		harness.Must(t, err)
		var report struct {
			Details struct {
				Locks []struct {
					Command string `json:"release_command"`
				}
			}
		}
		harness.Must(t, json.Unmarshal(output, &report))
		for _, lock := range report.Details.Locks {
			commands = append(commands, lock.Command)
		}
		return commands
	}
	commands := listCommands()
	for _, command := range commands {
		shell := exec.Command("bash", "-c", `sudo() { PATH=$0:$PATH "$@"; }; `+command+"; test ! -e injected", filepath.Dir(harness.Binary))
		shell.Dir = d.Dir
		if output, err := shell.CombinedOutput(); err != nil || string(output) != "true\n" {
			t.Errorf("%s: %v: %s", command, err, output)
		}
	}
	if left := listCommands(); len(commands) != 4 || len(left) != 0 {
		t.Errorf("after %q, these locks are left: %q", commands, left)
	}
}
