package browser

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func findFreeAddress(t *testing.T, host string) string {
	t.Helper()
	l, err := net.Listen("tcp", host+":0")
	harness.Must(t, err)
	defer l.Close()
	return l.Addr().String()
}

// startDemo runs the script of `make run` in a tree that has the binaries under test. It returns the
// addresses that the script prints.
func startDemo(t *testing.T) (demoURL, statusURL string) {
	t.Helper()
	harness.RequirePHP(t)
	check.RequireProgram(t, "nginx")
	root := harness.NewDir(t)
	harness.Must(t, os.CopyFS(filepath.Join(root, "tools"), os.DirFS(filepath.Join(harness.Root, "tools"))))
	for path, target := range map[string]string{"bin/coatcheck": harness.Binary, "phpext-shim/modules/coatcheck.so": harness.Extension} {
		harness.Must(t, os.MkdirAll(filepath.Join(root, filepath.Dir(path)), 0o755))
		harness.Must(t, os.Symlink(target, filepath.Join(root, path)))
	}
	cmd := exec.Command(filepath.Join(root, "tools/demo/run.sh"))
	// Outgoing connections use 127.0.0.1, so they cannot take these ports in the meantime.
	cmd.Env = append(harness.Environment(), "DEMO_HTTP="+findFreeAddress(t, "127.0.0.2"), "DEMO_ADMIN="+findFreeAddress(t, "127.0.0.3"))
	demo := harness.StartProcess(t, filepath.Join(root, "demo.log"), cmd)
	announcement := regexp.MustCompile(`open (http://\S+) \(status page: (http://\S+)\)`)
	var urls []string
	harness.Eventually(t, harness.Timeout, "the demo prints its addresses", func() (bool, string) {
		urls = announcement.FindStringSubmatch(demo.Log())
		return urls != nil, demo.Tail()
	})
	return urls[1], urls[2]
}

func TestDemo_AnnouncesPagesWithTheSameLook(t *testing.T) {
	const look = `['body', 'h1', 'h2', '.stats div'].map((selector) => {
		const s = getComputedStyle(document.querySelector(selector));
		return [s.color, s.backgroundColor, s.fontFamily, s.fontSize, s.borderRadius];
	}) + document.querySelector('h1 img').naturalWidth`
	demoURL, statusURL := startDemo(t)
	p := openTab(t, demoURL)
	p.waitForText("Your session")
	p.assertReadable()
	demoLook := p.evaluate(look)

	p.navigate(statusURL)
	p.waitForText("No problems detected.")
	if statusLook := p.evaluate(look); statusLook != demoLook {
		t.Errorf("the status page looks like %s, and the demo like %s", statusLook, demoLook)
	}
	p.assertNoConsoleErrors()
}

func TestDemo_ReportFindsSlowRoute(t *testing.T) {
	demoURL, statusURL := startDemo(t)
	p := openTab(t, demoURL)
	p.clickAndWaitForLoad(`a[href="/contention.php"]`)
	p.waitForText("No request has waited yet.")
	p.clickAndWaitForLoad("#send")
	const suggestion = "session_write_close();"
	p.waitForText(suggestion)
	const slowRoute = "[...document.querySelectorAll('.cards .card')].find((e) => e.innerText.startsWith('report.php')).innerText"
	found := p.evaluate(slowRoute)
	if !strings.Contains(found, suggestion) {
		t.Errorf("the suggestion is not for report.php: %s", found)
	}
	p.assertReadable()

	p.clickAndWaitForLoad("#send-fixed")
	if bars := p.evaluate("document.querySelectorAll('rect.work').length"); bars != "5" {
		t.Errorf("the timeline has %s requests, want 5", bars)
	}
	p.navigate(statusURL)
	p.waitForText(suggestion)
}
