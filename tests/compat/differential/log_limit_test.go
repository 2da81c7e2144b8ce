package differential

import (
	"context"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const logInterval = 10 * time.Second

// nginxSite has one worker and no error_log, so its messages share nginx's 4 KiB with the headers.
type nginxSite struct {
	nginx  *harness.Nginx
	client *http.Client
}

func startNginxSite(t *testing.T, h handler, socket, stage, sessions string) *nginxSite {
	t.Helper()
	harness.Must(t, copySources())
	ini := []string{
		"log_errors=On", "display_errors=Off", "session.gc_probability=0", "session.save_path=" + sessions,
		"sys_temp_dir=" + sessions, "coatcheck.socket=" + socket, "coatcheck.prefix=shop",
		"coatcheck.lock_wait=0", "coatcheck.migration_stage=" + stage,
	}
	if h == extension {
		ini = append(ini, "extension="+harness.Extension, "session.save_handler=coatcheck_migration", "coatcheck.migration_handler=files")
	} else {
		ini = append(ini, "auto_prepend_file="+docroot()+"/migrate.php")
	}
	dir := harness.NewDir(t)
	harness.StartPool(t, dir, harness.PoolConfig{Workers: 1, Ini: ini, Docroot: docroot()})
	nginx := harness.StartNginx(t, dir, docroot())
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", nginx.Socket)
	}
	transport := &http.Transport{DialContext: dial, DisableKeepAlives: true}
	return &nginxSite{nginx: nginx, client: &http.Client{Transport: transport, Timeout: harness.Timeout}}
}

// get expects status 200, and returns what the request has logged.
func (s *nginxSite) get(t *testing.T, id, path string) string {
	t.Helper()
	offset := len(s.nginx.Log())
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://site/"+path, http.NoBody)
	harness.Must(t, err)
	request.Header.Set("Cookie", "PHPSESSID="+id)
	response, err := s.client.Do(request)
	harness.Must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("%s with session %q: status %d, want 200", path, id, response.StatusCode)
	}
	return s.nginx.Log()[offset:]
}

// checkLogsOnce polls in two requests, because the worker's next request must log again.
func (s *nginxSite) checkLogsOnce(t *testing.T, id, kind, message string) {
	t.Helper()
	for range 2 {
		start := time.Now()
		log := s.get(t, id, "poll.php?kind="+kind)
		limit := 1 + int(time.Since(start)/logInterval)
		if count := strings.Count(log, message); count < 1 || count > limit {
			t.Errorf("%s: logged %q %d times, want 1 to %d:\n%s", kind, message, count, limit, log)
		}
	}
}

func TestRepeatedMessages_FitNginxBuffer(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	daemon := harness.StartDaemon(t, daemonSettings)
	for h, kind := range map[handler]string{extension: "session", composer: "new-handler"} {
		t.Run(string(h), func(t *testing.T) {
			sessions := newSharedDir(t)
			outage := startNginxSite(t, h, filepath.Join(sessions, "missing.sock"), "shadow", sessions)
			outage.get(t, "old", "count.php")
			outage.checkLogsOnce(t, "old", kind, "(shadow): failed to")
			if h == extension {
				outage.checkLogsOnce(t, "old", "value", "ephpm_kv_get(): coatcheck at")
			}

			trial := startNginxSite(t, h, daemon.Socket(), "trial", sessions)
			trial.get(t, "old", "poll.php?kind="+kind) // a busy machine can pause it

			shadow := startNginxSite(t, h, daemon.Socket(), "shadow", sessions)
			shadow.checkLogsOnce(t, "old", kind, "was missing from coatcheck")
			shadow.get(t, "held", "count.php") // makes the worker its owner
			daemon.Dial("s").MustCall("session.open", "id", "held", "prefix", sessions+"//shop", "token", "t", "lease_ms", 600_000)
			shadow.checkLogsOnce(t, "held", kind, "timed out after")

			live := startNginxSite(t, h, daemon.Socket(), "live", sessions)
			live.get(t, "new", "count.php")
			harness.Must(t, os.Remove(filepath.Join(sessions, "sess_new")))
			live.checkLogsOnce(t, "new", kind, "was missing from the old store")
			harness.Must(t, os.Mkdir(filepath.Join(sessions, "sess_unreadable"), 0o755))
			live.checkLogsOnce(t, "unreadable", kind, "(live): failed to")
		})
	}
}

// An operator waits for a lifetime since the last failure, so a long request must keep reporting them.
func TestRepeatedMessages_ResumeAfterTenSeconds(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	for _, h := range []handler{extension, composer} {
		t.Run(string(h), func(t *testing.T) {
			t.Parallel()
			sessions := newSharedDir(t)
			site := startNginxSite(t, h, filepath.Join(sessions, "missing.sock"), "shadow", sessions)
			log := site.get(t, "abc", "poll.php?kind=session&sleep=10")
			if strings.Count(log, "(shadow): failed to") < 2 {
				t.Errorf("the failure was not logged again:\n%s", log)
			}
		})
	}
}
