// Package browser tests the status page and the demo in headless Chromium. Outside CI, the tests are
// skipped if Chromium is not installed.
package browser

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// startAdminProxy exposes the daemon's admin socket over TCP and returns its URL, because a browser
// cannot connect to a Unix socket.
func startAdminProxy(t *testing.T, d *harness.Daemon) string {
	t.Helper()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "localhost"})
	proxy.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", d.Path("admin"))
	}}
	s := httptest.NewServer(proxy)
	t.Cleanup(s.Close)
	return s.URL
}

func TestStatusPage_ShowsAndReleasesLock(t *testing.T) {
	d := harness.StartDaemon(t, "")
	p := openTab(t, startAdminProxy(t, d))
	p.waitForText("No locks are held.")
	d.Dial("s").MustCall("lock.acquire", "name", "nightly-report", "token", "t", "route", "/srv/index.php /report")
	p.waitForText("nightly-report") // without a reload
	p.waitForText("/report")
	p.evaluate("document.querySelector('a.action').focus()")
	const age = "document.querySelector('#locks td.n').innerText"
	focused := p.evaluate("document.activeElement.id")
	initialAge := p.evaluate(age)
	harness.Eventually(t, harness.Timeout, "the page refreshes", func() (bool, string) {
		return p.evaluate(age) != initialAge, initialAge
	})
	if now := p.evaluate("document.activeElement.id"); focused == "" || now != focused {
		t.Errorf("refresh moved the focus from %q to %q", focused, now)
	}
	p.clickAndWaitForLoad("a.action")
	p.waitForText("Release this lock?")
	if _, err := d.Call("lock.renew", "name", "nightly-report", "token", "t"); err != nil {
		t.Errorf("lock was released before confirmation: %v", err)
	}
	p.clickAndWaitForLoad("button.danger")
	p.waitForText("Released the lock nightly-report.")
	p.waitForText("No locks are held.")
	p.navigate(p.evaluate("location.href"))
	if notice := p.evaluate("document.querySelector('p.notice')"); notice != "null" {
		t.Error("the notice has survived a reload")
	}
	p.assertNoConsoleErrors()
}

// findLowContrastText lists visible text with a contrast ratio below 4.5, the WCAG 2 AA minimum.
const findLowContrastText = `(() => {
	const rgb = (color) => color.match(/[\d.]+/g).map(Number);
	const luminance = (color) => rgb(color).slice(0, 3).map((v) => v / 255)
		.map((v) => v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4)
		.reduce((sum, v, i) => sum + v * [0.2126, 0.7152, 0.0722][i], 0);
	const background = (e) => {
		for (; e; e = e.parentElement) {
			const color = getComputedStyle(e).backgroundColor;
			if ((rgb(color)[3] ?? 1) > 0) return color;
		}
		return 'rgb(255, 255, 255)';
	};
	const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
	const violations = [];
	while (texts.nextNode()) {
		const e = texts.currentNode.parentElement;
		if (!texts.currentNode.data.trim() || !e.checkVisibility()) continue;
		const [a, b] = [luminance(getComputedStyle(e).color), luminance(background(e))].sort((x, y) => y - x);
		const contrast = (a + 0.05) / (b + 0.05);
		if (contrast < 4.5) violations.push(texts.currentNode.data.trim() + ': ' + contrast.toFixed(2));
	}
	return violations.join(', ');
})()`

// assertReadable checks the contrast in both color schemes, and that the page fits a phone.
func (p *tab) assertReadable() {
	p.t.Helper()
	backgrounds := map[string]bool{}
	for _, scheme := range []string{"dark", "light"} {
		p.emulateColorScheme(scheme)
		if texts := p.evaluate(findLowContrastText); texts != "" {
			p.t.Errorf("%s: insufficient contrast: %s", scheme, texts)
		}
		backgrounds[p.evaluate("getComputedStyle(document.body).backgroundColor")] = true
	}
	if len(backgrounds) != 2 {
		p.t.Errorf("backgrounds = %v, want one per color scheme", backgrounds)
	}
	p.resize(360)
	if excess := p.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth"); excess != "0" {
		p.t.Errorf("the page is %s pixels wider than a phone", excess)
	}
	if cut := p.evaluate("[...document.querySelectorAll('.wide')].filter((e) => e.scrollWidth > e.clientWidth).map((e) => e.parentNode.id)"); cut != "" {
		p.t.Errorf("on a phone, these tables are cut off: %s", cut)
	}
	p.saveScreenshot()
	p.resize(1100)
	p.saveScreenshot()
	p.assertNoConsoleErrors()
}

func TestStatusPage_IsReadable(t *testing.T) {
	d := harness.StartDaemon(t, "memory.limit = '1MiB'\n")
	d.Dial("s").MustCall("lock.acquire", "name", "nightly-report", "token", "t", "route", "/srv/index.php /report")
	d.MustCall("kv.set", "key", "k", "value", "v", "bucket", strings.Repeat("0123456789abc", 4))
	p := openTab(t, startAdminProxy(t, d))
	p.waitForText("nightly-report")
	p.waitForText("A standalone daemon")
	p.assertReadable()
	if p.evaluate("document.getElementById('cluster')") != "null" {
		t.Error("a standalone daemon shows a cluster")
	}
}

func TestStatusPage_FollowsClusterThroughOutage(t *testing.T) {
	c := harness.StartCluster(t, "")
	agent := c.StartAgent("cluster.name = 'web1'\n")
	p := openTab(t, startAdminProxy(t, c.Servers[0]))
	waitForElements := func(selector, want string) {
		t.Helper()
		harness.Eventually(t, harness.Timeout, selector+" shows "+want, func() (bool, string) {
			text := p.evaluate("[...document.querySelectorAll('" + selector + "')].map((e) => e.innerText).join(' | ')")
			return strings.Join(strings.Fields(text), " ") == want, text
		})
	}
	const health, leaders = "#cluster td strong", "#cluster .stats div:first-child dd"
	p.waitForText("The server server1 of cluster coatcheck")
	waitForElements("#cluster tbody th", "server1 member, this node | server2 member | server3 member")
	waitForElements(health, "healthy | healthy | healthy")
	waitForElements(".agents .name", "web1")
	p.assertReadable()

	p.navigate(startAdminProxy(t, agent))
	p.waitForText("The agent web1 of cluster coatcheck")
	waitForElements(".agents small:last-child", "this node")
	waitForElements(leaders, "32 of 32")

	c.BreakQuorum(agent)
	waitForElements(leaders, "0 of 32")
	waitForElements(health, "draining or on probation | down | down") // it cannot tell that its own link is sound
	p.waitForText("The memory usage is unknown.")
	p.waitForText("server2 is down")
	p.waitForText("is draining or on probation")
	if headline := p.evaluate("document.getElementById('headline').innerText"); regexp.MustCompile(`[0-9a-f]{16}|\x{fffd}`).MatchString(headline) {
		t.Errorf("the headline is garbled: %s", headline)
	}
	p.assertReadable()

	c.Servers[0].Kill()
	p.waitForText("The servers and agents are unknown")
	p.assertNoConsoleErrors()
}

func TestStatusPage_ShowsContention(t *testing.T) {
	const route = "<img src=x onerror=alert(1)> export"
	d := harness.StartDaemon(t, "")
	p := openTab(t, startAdminProxy(t, d))
	p.waitForText("No request has waited for a lock.")
	holder := d.Dial("s")
	holder.MustCall("session.open", "id", "abc", "token", "t", "route", route, "framework", "symfony")
	d.MustCall("session.open", "id", "abc", "token", "u", "wait_ms", 5, "policy", "readonly", "route", "cart.show")
	holder.MustCall("session.release", "id", "abc", "token", "t")
	p.waitForText("$request->getSession()->save();") // without a reload
	text := p.evaluate("document.querySelector('#contention tbody').innerText")
	for _, want := range []string{route, "cart.show", "1 wait, 1 failed", "of 1 times"} {
		if !strings.Contains(text, want) {
			t.Errorf("the panel lacks %q:\n%s", want, text)
		}
	}
	p.assertReadable()
}
