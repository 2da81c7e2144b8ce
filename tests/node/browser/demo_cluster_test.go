package browser

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// awaitOutput returns the first match of pattern in what the demo prints.
func (d *demo) awaitOutput(t *testing.T, pattern string) (match string) {
	t.Helper()
	compiled := regexp.MustCompile(pattern)
	harness.Eventually(t, harness.Timeout, "the demo prints "+pattern, func() (bool, string) {
		match = compiled.FindString(d.Log())
		return match != "", d.Tail()
	})
	return match
}

// killServer runs the command that the demo has printed.
func (d *demo) killServer(t *testing.T, server string) {
	t.Helper()
	command := d.awaitOutput(t, "kill -9 .*"+server+".*\n")
	if output, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, output)
	}
	d.awaitOutput(t, server+" is down")
}

// awaitReplication waits until the cluster can lose a server again.
func (d *demo) awaitReplication(t *testing.T) {
	t.Helper()
	harness.Eventually(t, harness.Timeout, "all replicas have caught up", func() (bool, string) {
		response, err := http.Get(d.statusURL + "v1/members")
		harness.Must(t, err)
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return false, response.Status
		}
		var members map[string]any
		harness.Must(t, json.NewDecoder(response.Body).Decode(&members))
		return members["under_replicated"] == 0.0, fmt.Sprint(members)
	})
}

// listDescendants also finds php-fpm, which leaves the script's process group.
func listDescendants(pid string) (pids []string) {
	children, _ := os.ReadFile(filepath.Join("/proc", pid, "task", pid, "children")) // it may have exited
	for child := range strings.FieldsSeq(string(children)) {
		pids = append(pids, child)
		pids = append(pids, listDescendants(child)...)
	}
	return pids
}

// assertInterruptCleansUp signals the process group, as Ctrl-C does.
func (d *demo) assertInterruptCleansUp(t *testing.T) {
	t.Helper()
	const workers = 2 * 24
	var pids []string
	harness.Eventually(t, harness.Timeout, "both pools have their workers", func() (bool, string) {
		pids = listDescendants(strconv.Itoa(d.PID()))
		return len(pids) > workers, fmt.Sprint(pids)
	})
	harness.Must(t, syscall.Kill(-d.PID(), syscall.SIGINT))
	if code, _ := d.Wait(); code != 0 {
		t.Errorf("the demo exited with %d, want 0", code)
	}
	for _, pid := range pids {
		harness.Eventually(t, harness.Timeout, "process "+pid+" has exited", func() (bool, string) {
			command, _ := os.ReadFile(filepath.Join("/proc", pid, "cmdline")) // empty for a zombie
			return len(command) == 0, string(command)
		})
	}
	if files, err := os.ReadDir(d.tempDir); err != nil || len(files) > 0 {
		t.Errorf("the demo left %v behind (read error: %v)", files, err)
	}
}

// counterCard is what the page shows at one moment.
type counterCard struct{ count, failed, pauseMS, web1, web2 int }

func (p *tab) readCounter() (c counterCard) {
	p.t.Helper()
	text := p.evaluate("['count', 'failed', 'pause', 'hosts'].map((id) => document.getElementById(id).innerText).join(' ')")
	_, err := fmt.Sscanf(text, "%d %d %d ms web1 answered %d, web2 answered %d", &c.count, &c.failed, &c.pauseMS, &c.web1, &c.web2)
	if err != nil {
		p.t.Fatalf("parse the counter %q: %v", text, err)
	}
	return c
}

func (p *tab) awaitCounting() (c counterCard) {
	p.t.Helper()
	p.waitForText(", web2 answered")
	before := p.readCounter()
	harness.Eventually(p.t, harness.Timeout, "both hosts keep counting", func() (bool, string) {
		c = p.readCounter()
		return c.web1 > before.web1+2 && c.web2 > before.web2+2, fmt.Sprintf("%+v", c)
	})
	return c
}

func TestClusterDemo_CountIsExactAfterKillingEachServer(t *testing.T) {
	check.Slow(t)
	d := startDemo(t, harness.WorkerCredential(t), "--cluster")
	p := openTab(t, d.url)
	p.waitForText("Web host\nweb1")
	p.awaitCounting()
	for _, server := range []string{"server1", "server2", "server3"} {
		d.killServer(t, server)
		p.awaitCounting()
		d.awaitOutput(t, server+" is running again")
		d.awaitReplication(t)
	}
	c := p.awaitCounting()
	t.Logf("%+v", c)
	if c.count != c.web1+c.web2 || c.failed != 0 || c.pauseMS == 0 {
		t.Errorf("the page shows %+v, want one increment for each response, no failures, and a pause", c)
	}
	p.waitForText("The count is exact.")
	p.assertReadable()

	p.evaluate("document.querySelector('#on button').click()")
	p.waitForText("20 of 20 saved")
	d.assertInterruptCleansUp(t)
}

func TestClusterDemo_ShowsWrongCountAndFailures(t *testing.T) {
	check.Slow(t)
	d := startDemo(t, nil, "--cluster")
	p := openTab(t, d.url)
	p.awaitCounting()
	// Repeat one of the page's requests without its knowledge.
	p.evaluate("fetch(performance.getEntriesByType('resource').find((r) => r.name.includes('count.php')).name, {method: 'POST'})")
	p.waitForText("Expected ")

	d.Stop()
	harness.Eventually(t, harness.Timeout, "the page shows failed requests", func() (bool, string) {
		c := p.readCounter()
		return c.failed > 0, fmt.Sprintf("%+v", c)
	})
	p.waitForText("Requests are failing.")
}

func TestClusterDemo_InterruptCleansUpWhileServerIsDown(t *testing.T) {
	check.Slow(t)
	d := startDemo(t, nil, "--cluster")
	d.killServer(t, "server2")
	d.assertInterruptCleansUp(t)
}
