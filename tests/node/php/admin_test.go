package php

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// Each lock failure is counted and logged once. No output may contain a full session ID or token.
func TestLockFailures_AreReportedWithoutSecrets(t *testing.T) {
	t.Parallel()
	s, v, a, b := expireHolderLease(t)
	token := rand.Text()
	s.MustCall("lock.acquire", "name", "report", "token", token)
	busy := v.get("count.php", "ini[coatcheck.lock_wait]=0.1",
		"ini[coatcheck.lock_failure]=fail").MustWarn(t, harness.SessionHandle(v.id))
	output := busy.Warning()
	for _, path := range []string{"/v1/locks", "/v1/sessions", "/v1/status", "/metrics"} {
		output += s.AdminGet(path)
	}
	output += a.finish().MustWarn(t, "superseded").Warning()
	b.finish().MustBeOK(t)
	for sample, minimum := range map[string]float64{
		`coatcheck_requests_total{method="session.open",outcome="ok"}`:        3,
		`coatcheck_requests_total{method="session.open",outcome="busy"}`:      1,
		`coatcheck_requests_total{method="session.commit",outcome="ok"}`:      2,
		`coatcheck_requests_total{method="session.commit",outcome="refused"}`: 1,
		`coatcheck_session_writes_rejected_total{reason="superseded"}`:        1,
		`coatcheck_lock_wait_seconds_count{outcome="granted"}`:                1,
		`coatcheck_lock_wait_seconds_count{outcome="busy"}`:                   1,
		`coatcheck_lock_hold_seconds_count`:                                   3,
		`coatcheck_connections`:                                               1,
	} {
		require(t, s.Metric(sample) >= minimum, "%s = %v, want at least %v", sample,
			s.Metric(sample), minimum)
	}
	for _, store := range s.Reporters() {
		store.AwaitMetric("coatcheck_sessions", 1)
	}
	s.Stop()
	for _, tc := range []struct {
		message, detail string
		pid             int
	}{
		{"session write rejected", "superseded", a.pid},
		{"session lock wait timed out", fmt.Sprint(b.pid), busy.Number("pid")},
	} {
		lines := regexp.MustCompile(`(?m)^.*"`+tc.message+`".*$`).FindAllString(s.Log(), -1)
		require(t, len(lines) == 1, "got %d log lines with %q, want 1:\n%s", len(lines), tc.message, s.Log())
		var line map[string]any
		harness.Must(t, json.Unmarshal([]byte(lines[0]), &line))
		require(t, line["level"] == "WARN" && line["session"] == harness.SessionHandle(v.id) &&
			line["pid"] == float64(tc.pid) &&
			strings.HasSuffix(fmt.Sprint(line["route"]), "/count.php") &&
			strings.Contains(lines[0], tc.detail), "unexpected log line: %s", lines[0])
	}
	for _, node := range s.Nodes() {
		output += node.Log()
	}
	require(t, strings.Contains(output, harness.SessionHandle(v.id)),
		"output does not contain the session handle")
	leaked := regexp.MustCompile(`[0-9a-f]{20,}|` + v.id[:7] + "|" +
		token[:6]).FindString(strings.ReplaceAll(output, s.Dir, ""))
	require(t, leaked == "", "output leaks a session ID or token: %s", leaked)
}

func TestStatus_ReportsBusyAndIdleWorkers(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{
		workers: 3,
		pool:    []string{"pm.status_path=/status", "pm.status_listen=DIR/fpm-status.sock"},
		daemon:  "fpm = 'unix:DIR/fpm.sock'\nfpm_status = 'unix:DIR/fpm-status.sock'\n",
	})
	held := s.visitor().hold("count.php")
	out, err := exec.Command(harness.Binary, "status", "--socket", s.Socket()).CombinedOutput()
	require(t, err == nil, "coatcheck status: %v: %s", err, out)
	require(t, regexp.MustCompile(`busy\W+1\b`).Match(out) &&
		regexp.MustCompile(`idle\W+2\b`).Match(out), "want 1 busy and 2 idle workers, got:\n%s", out)
	held.finish().MustBeOK(t)
}

func TestDemoServer_RunsScripts(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteConfig{})
	v := s.visitor()
	for _, resp := range v.getConcurrently(20, 4, "count.php") {
		resp.MustBeOK(t)
	}
	require(t, v.readSession(t) == `{"n":20}`, "session after 20 increments = %s", v.readSession(t))
	missing := v.get("no_such_script.php")
	require(t, missing.Status == http.StatusNotFound, "missing script: want status 404, got %s", missing)
}
