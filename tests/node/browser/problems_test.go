package browser

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const noProblems = "No problems detected."

func (p *tab) assertNoText(text string) {
	p.t.Helper()
	if content := p.evaluate("document.body.innerText"); strings.Contains(content, text) {
		p.t.Errorf("the page contains %q:\n%s", text, content)
	}
}

func TestStatusPage_ReportsExhaustedPoolOnUnixSocket(t *testing.T) {
	check.Slow(t)
	d := startDemo(t, nil)
	p := openTab(t, d.statusURL)
	p.waitForText(noProblems)
	response, err := http.Get(d.url)
	harness.Must(t, err)
	response.Body.Close()
	for range 30 {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, d.url+"/report.php?stuck=1", nil)
		harness.Must(t, err)
		request.AddCookie(response.Cookies()[0])
		go func() {
			if response, err := http.DefaultClient.Do(request); err == nil { // it ends with the test
				response.Body.Close()
			}
		}()
	}
	const problem = "all 24 php-fpm workers are busy, so new requests hang, and 23 requests are waiting for a lock"
	p.waitForText(problem)
	p.assertNoText(noProblems)
	p.assertNoText("No request has waited")
	p.assertReadable()
	sockets, err := filepath.Glob(filepath.Join(d.tempDir, "*/web1/coatcheck.sock"))
	harness.Must(t, err)
	for _, command := range []string{"top", "doctor"} {
		output, _ := exec.Command(harness.Binary, command, "--socket", sockets[0]).CombinedOutput() // doctor fails
		if !strings.Contains(string(output), problem) || !strings.Contains(string(output), "coatcheck sessions release") {
			t.Errorf("%s lacks the problem or its next step:\n%s", command, output)
		}
	}
}

func TestStatusPage_KeepsUpdatingWhileTextIsSelected(t *testing.T) {
	check.Slow(t)
	d := harness.StartDaemon(t, "")
	client := d.Dial("s")
	client.MustCall("lock.acquire", "name", "nightly", "token", "t")
	p := openTab(t, startAdminProxy(t, d))
	p.waitForText("nightly")
	p.evaluate("getSelection().selectAllChildren(document.querySelector('#locks .name'))")
	client.MustCall("lock.acquire", "name", "hourly", "token", "t")
	p.waitForText("hourly")
	if selected := p.evaluate("getSelection()"); selected != "nightly" {
		t.Errorf("after a refresh, the selection is %q", selected)
	}
	p.click("#pause")
	p.waitForText("Updates are paused.")
	p.assertNoText(noProblems)
	p.click("#pause")
	d.Kill()
	p.waitForText("The daemon is not responding.")
	p.assertNoText(noProblems)
}

func TestStatusPage_NamesNodesOfHolderAndWaiter(t *testing.T) {
	check.Slow(t)
	c := harness.StartCluster(t, "")
	web1, web2 := c.StartAgent("cluster.name = 'web1'\n"), c.StartAgent("cluster.name = 'web2'\n")
	web1.Dial("s").MustCall("lock.acquire", "name", "nightly", "token", "t")
	waiter := harness.StartProcess(t, web2.Path("waiter.log"),
		exec.Command(harness.Binary, "lock", "run", "--socket", web2.Socket(), "--wait", "5m", "nightly", "--", "true"))
	for _, node := range []*harness.Daemon{web1, c.Servers[0]} {
		p := openTab(t, startAdminProxy(t, node))
		p.waitForText(fmt.Sprintf("PID %d on web2", waiter.PID()))
		if holder := p.evaluate("document.querySelector('#locks .process').innerText"); !strings.HasSuffix(holder, "on web1") {
			t.Errorf("the holder is %q, want it on web1", holder)
		}
		p.assertReadable()
	}
}

func TestStatusPage_NoticesRestartWithOtherSettings(t *testing.T) {
	check.Slow(t)
	address := findFreeAddress(t, "127.0.0.1")
	c := harness.StartCluster(t, "")
	agent := c.NewAgent("cluster.name = 'web1'\n")
	agent.Env = append(agent.Env, "COATCHECK_ADMIN="+address)
	standalone := harness.NewDaemon(t, "")
	standalone.Env = []string{"COATCHECK_ADMIN=" + address}
	standalone.Launch()
	standalone.AwaitLog("ready")
	standalone.Dial("s").MustCall("lock.acquire", "name", "nightly report", "token", "t")
	p := openTab(t, "http://"+address)
	p.waitForText("A standalone daemon")
	p.waitForText("coatcheck locks release --force")
	if share := p.evaluate("document.querySelector('#memory .meter small').textContent"); share != "< 1 %" {
		t.Errorf("one lock takes %s of the limit", share)
	}
	p.assertReadable()

	standalone.Stop()
	agent.Launch()
	p.waitForText("The agent web1")
	p.waitForText("Groups with a leader")

	agent.Stop()
	harness.Must(t, os.WriteFile(agent.Path("token"), []byte(strings.Repeat("t", 16)), 0o600))
	agent.Env = append(agent.Env, "COATCHECK_ADMIN_TOKEN_FILE=DIR/token")
	agent.Launch()
	p.waitForText("now requires a token")
}
