// Package browser tests the status page in a headless Chromium. The tests are skipped where there
// is none.
package browser

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"testing"

	"github.com/coatcheck/coatcheck/tests/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// address returns an address at which a browser reaches the daemon's admin pages. A browser cannot
// open a Unix socket.
func address(t *testing.T, d *harness.Daemon) string {
	t.Helper()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "localhost"})
	proxy.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", d.Path("admin"))
	}}
	s := httptest.NewServer(proxy)
	t.Cleanup(s.Close)
	return s.URL
}

func TestAStuckLockIsSeenAndReleased(t *testing.T) {
	d := harness.StartDaemon(t, "")
	p := openTab(t, address(t, d))
	p.await("No locks are held.", true)
	d.Dial("s").Ask("lock.acquire", "name", "nightly-report", "token", "t", "script", "/srv/index.php /report")
	p.await("nightly-report", true) // without a reload
	p.await("/report", true)
	p.eval("document.querySelector('a.action').focus()")
	const age = "document.querySelector('#locks td.n').innerText"
	focused, held := p.eval("document.activeElement.id"), p.eval(age)
	harness.Eventually(t, harness.Patience, "the time goes on", func() (bool, string) { return p.eval(age) != held, held })
	if now := p.eval("document.activeElement.id"); focused == "" || now != focused {
		t.Errorf("the focus was on %q and is on %q", focused, now)
	}
	p.click("a.action")
	p.await("Release this lock?", true)
	if _, err := d.Call("lock.renew", "name", "nightly-report", "token", "t"); err != nil {
		t.Errorf("the question took the lock away: %v", err)
	}
	p.click("button.danger")
	p.await("Lock released.", true)
	p.await("No locks are held.", true)
	p.mustBeQuiet()
}

// faint lists texts whose contrast with their background is below 4.5, the least of WCAG 2 AA.
const faint = `(() => {
	const rgb = (color) => color.match(/[\d.]+/g).map(Number);
	const light = (color) => rgb(color).slice(0, 3).map((v) => v / 255)
		.map((v) => v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4)
		.reduce((sum, v, i) => sum + v * [0.2126, 0.7152, 0.0722][i], 0);
	const ground = (e) => {
		for (; e; e = e.parentElement) {
			const color = getComputedStyle(e).backgroundColor;
			if ((rgb(color)[3] ?? 1) > 0) return color;
		}
		return 'rgb(255, 255, 255)';
	};
	const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
	const bad = [];
	while (texts.nextNode()) {
		const e = texts.currentNode.parentElement;
		if (!texts.currentNode.data.trim() || !e.checkVisibility()) continue;
		const [a, b] = [light(getComputedStyle(e).color), light(ground(e))].sort((x, y) => y - x);
		const contrast = (a + 0.05) / (b + 0.05);
		if (contrast < 4.5) bad.push(texts.currentNode.data.trim() + ': ' + contrast.toFixed(2));
	}
	return bad.join(', ');
})()`

func TestTheStatusPageCanBeReadInLightAndDark(t *testing.T) {
	d := harness.StartDaemon(t, "memory.limit = '1MiB'\n")
	d.Dial("s").Ask("lock.acquire", "name", "nightly-report", "token", "t", "script", "/srv/index.php /report")
	p := openTab(t, address(t, d))
	grounds := map[string]bool{}
	for _, scheme := range []string{"light", "dark"} {
		p.call("Emulation.setEmulatedMedia", map[string]any{"features": []any{map[string]string{"name": "prefers-color-scheme", "value": scheme}}}, nil)
		p.await("nightly-report", true)
		if texts := p.eval(faint); texts != "" {
			t.Errorf("%s: too little contrast: %s", scheme, texts)
		}
		grounds[p.eval("getComputedStyle(document.body).backgroundColor")] = true
	}
	if len(grounds) != 2 {
		t.Errorf("light and dark have the backgrounds %v", grounds)
	}
	p.mustBeQuiet()
}
