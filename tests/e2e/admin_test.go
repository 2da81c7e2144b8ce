package e2e

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestOperatorsSeeRefusedLocksAndNoCredentials: each refusal is counted, and is one line in the
// log. Ids and tokens are never shown in full.
func TestOperatorsSeeRefusedLocksAndNoCredentials(t *testing.T) {
	t.Parallel()
	h, v, a, b := overrun(t)
	token := rand.Text()
	h.Ask("lock.acquire", "name", "report", "token", token)
	busy := v.get("count.php", "ini[coatcheck.lock_wait]=0.1",
		"ini[coatcheck.lock_failure]=fail").MustWarn(t, harness.SessionHandle(v.id))
	shown := busy.Warning()
	for _, page := range []string{"/v1/locks", "/v1/sessions", "/v1/status", "/metrics"} {
		shown += h.Page(page)
	}
	shown += a.end().MustWarn(t, "superseded").Warning()
	b.end().MustBeOK(t)
	for sample, least := range map[string]float64{
		`coatcheck_requests_total{method="session.open",outcome="ok"}`:        3,
		`coatcheck_requests_total{method="session.open",outcome="busy"}`:      1,
		`coatcheck_requests_total{method="session.commit",outcome="ok"}`:      2,
		`coatcheck_requests_total{method="session.commit",outcome="refused"}`: 1,
		`coatcheck_session_writes_rejected_total{reason="superseded"}`:        1,
		`coatcheck_lock_wait_seconds_count{outcome="granted"}`:                1,
		`coatcheck_lock_wait_seconds_count{outcome="busy"}`:                   1,
		`coatcheck_lock_hold_seconds_count`:                                   3,
		`coatcheck_connections`:                                               1,
		`coatcheck_sessions`:                                                  1,
	} {
		check(t, h.Metric(sample) >= least, "%s is %v, expected at least %v", sample,
			h.Metric(sample), least)
	}
	h.Stop()
	for _, x := range []struct {
		message, why string
		pid          int
	}{
		{"session write refused", "superseded", a.pid},
		{"session lock not granted", fmt.Sprint(b.pid), busy.Number("pid")},
	} {
		lines := regexp.MustCompile(`(?m)^.*"`+x.message+`".*$`).FindAllString(h.Log(), -1)
		check(t, len(lines) == 1, "%d lines say %q:\n%s", len(lines), x.message, h.Log())
		var line map[string]any
		harness.Must(t, json.Unmarshal([]byte(lines[0]), &line))
		check(t, line["level"] == "WARN" && line["session"] == harness.SessionHandle(v.id) &&
			line["pid"] == float64(x.pid) &&
			strings.HasSuffix(fmt.Sprint(line["script"]), "/count.php") &&
			strings.Contains(lines[0], x.why), "the line is %s", lines[0])
	}
	shown += h.Log()
	check(t, strings.Contains(shown, harness.SessionHandle(v.id)),
		"nothing was shown at all")
	full := regexp.MustCompile(`[0-9a-f]{20,}|` + v.id[:7] + "|" +
		token[:6]).FindString(strings.ReplaceAll(shown, h.Dir, ""))
	check(t, full == "", "an id or token is shown in full: %s", full)
}

func TestStatusNamesBusyAndIdleWorkers(t *testing.T) {
	t.Parallel()
	h := open(t, plan{
		workers: 3,
		pool:    []string{"pm.status_path=/status", "pm.status_listen=DIR/fpm-status.sock"},
		daemon:  "fpm = 'unix:DIR/fpm.sock'\nfpm_status = 'unix:DIR/fpm-status.sock'\n",
	})
	held := h.visitor().hold("count.php")
	out, err := exec.Command(harness.Program, "status", "--socket", h.Socket()).CombinedOutput()
	check(t, err == nil, "coatcheck status: %v: %s", err, out)
	check(t, regexp.MustCompile(`busy\W+1\b`).Match(out) &&
		regexp.MustCompile(`idle\W+2\b`).Match(out), "coatcheck status says:\n%s", out)
	held.end().MustBeOK(t)
}

func TestDemoServer_RunsScripts(t *testing.T) {
	t.Parallel()
	h := open(t, plan{})
	v := h.visitor()
	for _, a := range v.together(20, 4, "count.php") {
		a.MustBeOK(t)
	}
	check(t, v.stored(t) == `{"n":20}`, "20 requests counted to %s", v.stored(t))
	missing := v.get("no_such_script.php")
	check(t, missing.Status == http.StatusNotFound, "a script that is not there: %s", missing)
}
