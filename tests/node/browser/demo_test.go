package browser

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"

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

// demo is a running tools/demo/run.sh, with the addresses that it has printed.
type demo struct {
	*harness.Process
	url, statusURL string
	tempDir        string
}

// launchDemo runs the script of `make run` in a tree that has the binaries under test. The script leads
// a process group, as it would in a terminal. A nil user is the current one.
func launchDemo(t *testing.T, user *syscall.Credential, args ...string) *demo {
	t.Helper()
	harness.RequirePHP(t)
	check.RequireProgram(t, "nginx")
	root := harness.NewDir(t)
	harness.Must(t, os.CopyFS(filepath.Join(root, "tools"), os.DirFS(filepath.Join(harness.Root, "tools"))))
	for path, target := range map[string]string{"bin/coatcheck": harness.Binary, "phpext-shim/modules/coatcheck.so": harness.Extension} {
		harness.Must(t, os.MkdirAll(filepath.Join(root, filepath.Dir(path)), 0o755))
		harness.Must(t, os.Symlink(target, filepath.Join(root, path)))
	}
	cmd := exec.Command(filepath.Join(root, "tools/demo/run.sh"), args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Credential: user}
	tempDir := harness.NewDir(t)
	if user != nil {
		harness.Must(t, os.Chown(tempDir, int(user.Uid), int(user.Gid)))
	}
	// Outgoing connections use 127.0.0.1, so they cannot take these ports in the meantime.
	cmd.Env = append(harness.Environment(), "DEMO_HTTP="+findFreeAddress(t, "127.0.0.2"), "DEMO_ADMIN="+findFreeAddress(t, "127.0.0.3"))
	cmd.Env = append(cmd.Env, "TMPDIR="+tempDir, fmt.Sprintf("DEMO_PEERS=127.0.%d.4:8133", os.Getpid()%256))
	process := harness.StartProcess(t, filepath.Join(root, "demo.log"), cmd)
	return &demo{Process: process, tempDir: tempDir}
}

// startDemo is like launchDemo, and waits until the script has printed its addresses.
func startDemo(t *testing.T, user *syscall.Credential, args ...string) *demo {
	t.Helper()
	d := launchDemo(t, user, args...)
	announcement := regexp.MustCompile(`open (http://\S+) \(status page: (http://\S+)\)`)
	var urls []string
	harness.Eventually(t, harness.Timeout, "the demo prints its addresses", func() (bool, string) {
		urls = announcement.FindStringSubmatch(d.Log())
		return urls != nil, d.Tail()
	})
	d.url, d.statusURL = urls[1], urls[2]
	return d
}

func TestDemo_StopsWhilePHPIsStarting(t *testing.T) {
	// As php-config, the script names itself as php-fpm, which never installs its signal handlers.
	const script = `#!/bin/sh
case $1 in
    --version) echo 0.0 ;;
    --prefix) echo "${0%/sbin/*}" ;;
    --nodaemonize) echo php-fpm is starting; exec sleep 100 ;;
esac
`
	fpm := filepath.Join(harness.NewDir(t), "sbin/php-fpm0.0")
	harness.Must(t, os.Mkdir(filepath.Dir(fpm), 0o755))
	harness.Must(t, os.WriteFile(fpm, []byte(script), 0o755))
	harness.RequirePHP(t) // caches the real php-fpm for the other tests
	t.Setenv("PHP_CONFIG", fpm)
	d := launchDemo(t, nil)
	d.awaitOutput(t, "php-fpm is starting")
	harness.Must(t, syscall.Kill(-d.PID(), syscall.SIGINT))
	if code, _ := d.Wait(); code != 0 {
		t.Errorf("the demo exited with %d, want 0", code)
	}
}

func TestDemo_AnnouncesPagesWithTheSameLook(t *testing.T) {
	const look = `['body', 'h1', 'h2', '.stats div'].map((selector) => {
		const s = getComputedStyle(document.querySelector(selector));
		return [s.color, s.backgroundColor, s.fontFamily, s.fontSize, s.borderRadius];
	}) + document.querySelector('h1 img').naturalWidth`
	d := startDemo(t, nil)
	p := openTab(t, d.url)
	p.waitForText("Your session")
	p.assertReadable()
	demoLook := p.evaluate(look)

	p.navigate(d.statusURL)
	p.waitForText("No problems detected.")
	if statusLook := p.evaluate(look); statusLook != demoLook {
		t.Errorf("the status page looks like %s, and the demo like %s", statusLook, demoLook)
	}
	p.assertNoConsoleErrors()
}

func TestDemo_ReleasesLockWithoutToken(t *testing.T) {
	check.Slow(t)
	d := startDemo(t, nil)
	sockets, err := filepath.Glob(filepath.Join(d.tempDir, "*/web1/coatcheck.sock"))
	harness.Must(t, err)
	holder := exec.Command(harness.Binary, "lock", "run", "--socket", sockets[0], "nightly", "--", "sleep", "100")
	harness.StartProcess(t, filepath.Join(harness.NewDir(t), "holder.log"), holder)
	p := openTab(t, d.statusURL)
	p.waitForText("nightly")
	p.clickAndWaitForLoad("a.action")
	p.clickAndWaitForLoad("button.danger")
	p.waitForText("Released the lock nightly.")
}

func TestDemo_KeepsSettingsInOnePiece(t *testing.T) {
	const countLines = `[...document.querySelectorAll('.card code')].map((code) => {
		const text = code.lastChild;
		const range = new Range();
		range.selectNodeContents(text);
		range.setStart(text, text.data.indexOf('session_locking='));
		return range.getClientRects().length;
	})`
	p := openTab(t, startDemo(t, nil).url)
	for width := int64(320); width <= 1100; width += 60 {
		p.resize(width)
		if lines := p.evaluate(countLines); lines != "1,1,1" {
			t.Errorf("at %d pixels, the settings take %s lines, want one each", width, lines)
		}
	}
}

// With UPDATE_GOLDEN set, this test also takes the README's picture.
func TestDemo_LosesUpdatesOnlyWithoutLocking(t *testing.T) {
	p := openTab(t, startDemo(t, nil).url)
	p.emulateColorScheme("light")
	p.resize(1000)
	for _, locking := range []string{"on", "merge", "off"} {
		p.evaluate("document.querySelector('#" + locking + " button').click()")
		var verdict string
		harness.Eventually(t, harness.Timeout, "the panel shows its result", func() (bool, string) {
			verdict = p.evaluate("document.querySelector('#" + locking + " .verdict').innerText")
			return strings.Contains(verdict, "saved"), verdict
		})
		if savedAll := strings.HasPrefix(verdict, "20 of 20"); savedAll == (locking == "off") {
			t.Fatalf("session_locking=%s: %s", locking, verdict)
		}
	}
	if os.Getenv("UPDATE_GOLDEN") != "" {
		p.evaluate("document.activeElement.blur()")
		picture, err := chromedp.Run(p.ctx, chromedp.Screenshot(".cards"))
		harness.Must(t, err)
		harness.Must(t, os.WriteFile(filepath.Join(harness.Root, "docs/demo.png"), picture, 0o644))
	}
}

func TestDemo_ReportFindsSlowRoute(t *testing.T) {
	d := startDemo(t, nil)
	p := openTab(t, d.url)
	p.resize(1100)
	p.click("#on button") // its route causes more waiting than the slow one
	p.waitForText("20 of 20 saved")
	p.clickAndWaitForLoad(`a[href="/contention.php"]`)
	p.waitForText("No request has waited yet.")
	p.click("#send")
	const suggestion = "session_write_close();"
	p.waitForText(suggestion)
	found := p.evaluate("document.querySelector('.cards .card').innerText")
	if !strings.HasPrefix(found, "report.php") || !strings.Contains(found, suggestion) {
		t.Errorf("the first card is not report.php with its suggestion: %s", found)
	}
	const width = "document.querySelector('figure %s').getBoundingClientRect().width"
	if bar, axis := p.evaluate(fmt.Sprintf(width, "svg")), p.evaluate(fmt.Sprintf(width, ".axis")); bar != axis {
		t.Errorf("the bars span %s pixels, and their axis %s", bar, axis)
	}
	p.assertReadable()

	p.click("#send-fixed")
	p.waitForRoutes("/cart.php /cart.php /cart.php /report.php")
	p.navigate(d.statusURL)
	p.waitForText(suggestion)
}

// waitForRoutes waits until the timeline names these requests, in the order of their responses.
func (p *tab) waitForRoutes(want string) {
	p.t.Helper()
	harness.Eventually(p.t, harness.Timeout, "the timeline shows "+want, func() (bool, string) {
		routes := p.evaluate("[...document.querySelectorAll('.route code')].map((e) => e.innerText).join(' ')")
		return routes == want, routes
	})
}

func TestDemo_TabsDoNotDisturbEachOther(t *testing.T) {
	check.Slow(t)
	p := openTab(t, startDemo(t, nil).url)
	p.evaluate(`Promise.all([0, 300].map(async (delay) => {
		await new Promise((resolve) => setTimeout(resolve, delay));
		const request = {method: 'POST', headers: {Accept: 'application/json'}, body: new URLSearchParams({locking: 'on'})};
		return (await (await fetch('/fanout.php', request)).json()).saved;
	})).then((saved) => document.body.append('saved: ' + saved + '.'))`)
	p.waitForText("saved: 20,20.")
}

func TestDemo_StuckLockCanBeReleasedAtHumanSpeed(t *testing.T) {
	check.Slow(t)
	d := startDemo(t, nil)
	p := openTab(t, d.url+"/contention.php")
	p.click("#send-stuck")
	page := openTab(t, p.evaluate("document.querySelector('main a[target]').href"))
	page.waitForText("a request has been waiting for session") // after five seconds
	page.clickAndWaitForLoad("a.action")
	page.clickAndWaitForLoad("button.danger")
	page.waitForText("Released the lock")
	p.waitForText("/cart.php finished after")
	p.waitForText("You released the lock")
	if focused := p.evaluate("document.activeElement.id"); focused != "send-stuck" {
		t.Errorf("the page has moved from the outcome to %q", focused)
	}
}

func TestDemo_ExplainsTranscriptsAndErrors(t *testing.T) {
	check.Slow(t)
	d := startDemo(t, nil)
	p := openTab(t, d.url+"/lock.php?release=del")
	p.waitForText("Two holders")
	p.assertReadable()
	p.clickAndWaitForLoad("main a")
	p.waitForText("One holder")
	response, err := http.Get(d.url + "/lock.php?release=del")
	harness.Must(t, err)
	defer response.Body.Close()
	if text, _ := io.ReadAll(response.Body); !strings.HasPrefix(string(text), "A acquires (1s TTL):     true\n") {
		t.Errorf("without a browser, the transcript is %q", text)
	}

	p.navigate(d.url + "/fanout.php")
	p.waitForText("Use the buttons of the demo.")
	p.clickAndWaitForLoad("nav a")
	d.Stop()
	for range 2 {
		p.click("#on button")
		p.waitForText("The demo is not responding.")
	}
	if got := p.evaluate("document.querySelector('#on button').innerText + document.querySelectorAll('.error').length"); got != "Send 20 requests1" {
		t.Errorf("the label and the number of errors are %q", got)
	}
}
