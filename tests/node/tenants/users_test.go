package tenants

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const shopUID, blogUID = 64011, 64012

// sharedWorker is one php-fpm worker that serves several Unix users in turn, as under mod_ruid2.
type sharedWorker struct {
	t       *testing.T
	pool    *harness.Pool
	daemon  *harness.Daemon
	handler string
	dir     string
	query   []string
}

// startSharedWorker starts a worker that uses tenant a. The handler is files, extension or package.
func startSharedWorker(t *testing.T, d *harness.Daemon, handler string, ini ...string) *sharedWorker {
	t.Helper()
	w := &sharedWorker{t: t, daemon: d, handler: handler, dir: harness.NewDir(t)}
	harness.Must(t, os.Chmod(w.dir, os.ModeSticky|0o777))
	ini = append(ini, "extension=posix", "coatcheck.socket="+d.Path("a"), "session.save_path=DIR",
		"auto_prepend_file="+harness.Scripts+"/prepend.php", "session.gc_probability=0",
		"output_buffering=On", "display_errors=On", "html_errors=Off")
	switch handler {
	case "extension":
		ini = append(ini, "extension="+harness.Extension, "session.save_handler=coatcheck")
	case "package":
		harness.CopyPackages(t, w.dir)
		w.query = []string{"packages=" + w.dir}
	}
	w.pool = harness.StartPool(t, w.dir, harness.PoolConfig{Workers: 1, Ini: ini, Conf: []string{"user=root", "group=root"}})
	return w
}

// get sends a request, after which the worker becomes nextUID. Its first request runs as root.
func (w *sharedWorker) get(session string, nextUID int, query ...string) *harness.Response {
	query = append(query, fmt.Sprint("next_user=", nextUID))
	return w.pool.Get(session, "change_user.php", append(query, w.query...)...)
}

func (w *sharedWorker) expectCount(response *harness.Response, want int) {
	w.t.Helper()
	if got := response.MustBeOK(w.t).Number("n"); got != want {
		w.t.Fatalf("the session's counter is %d, want %d: %s", got, want, response)
	}
}

func (w *sharedWorker) isLocked(session string) bool {
	w.t.Helper()
	if w.handler != "files" {
		opened := w.daemon.Dial("a").MustCall("session.open", "id", session, "prefix", w.dir, "token", "t", "policy", "readonly")
		return harness.Field(w.t, opened, "locked") == false
	}
	file, err := os.Open(w.dir + "/sess_" + session)
	harness.Must(w.t, err)
	defer file.Close()
	return errors.Is(syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

func TestUserChange_BetweenRequestsKeepsSessionsApart(t *testing.T) {
	check.RequireRoot(t, "switch users")
	d := startDaemon(t, "", "mode = '0666'", "")
	for _, test := range []struct{ handler, autoStart string }{
		{handler: "files", autoStart: "Off"},
		{handler: "files", autoStart: "On"},
		{handler: "extension", autoStart: "Off"},
		{handler: "extension", autoStart: "On"},
		{handler: "package", autoStart: "Off"},
	} {
		t.Run(test.handler+"/auto_start="+test.autoStart, func(t *testing.T) {
			w := startSharedWorker(t, d, test.handler, "session.auto_start="+test.autoStart)
			w.expectCount(w.get("root", shopUID), 1)
			w.expectCount(w.get("shop", blogUID), 1)
			w.expectCount(w.get("blog", blogUID), 1)

			// Each site gets the other's cookie.
			for _, response := range []*harness.Response{w.get("shop", shopUID), w.get("blog", shopUID)} {
				if !response.Completed() || response.Number("n") != -1 {
					t.Fatalf("want no access to the session of another user, got %s", response)
				}
			}
			w.expectCount(w.get("shop", blogUID), 2)
			w.expectCount(w.get("blog", blogUID), 2)
		})
	}
}

func TestUserChange_BetweenRequestsEnforcesAllowedUIDs(t *testing.T) {
	check.RequireRoot(t, "switch users")
	d := startDaemon(t, "", fmt.Sprintf("mode = '0666'\nallowed_uids = [0, %d]", shopUID), "")
	d.Dial("a").MustCall("kv.set", "key", "k", "value", "secret")
	w := startSharedWorker(t, d, "extension")
	w.get("", shopUID, "key=k").MustBeOK(t)
	harness.Eventually(t, harness.Timeout, "the shop reads from the near cache", func() (bool, string) {
		response := w.get("", shopUID, "key=k").MustBeOK(t)
		return response.Number("hits") == 1, response.String()
	})
	w.get("", blogUID, "key=k").MustBeOK(t)

	refused := w.get("", shopUID, "key=k").MustBeOK(t)
	if !strings.Contains(refused.Body, fmt.Sprintf("UID %d is not allowed", blogUID)) {
		t.Errorf("want the blog to be refused, got %s", refused)
	}
	if response := w.get("", shopUID, "key=k").MustBeOK(t); response.Fields["value"] != "secret" {
		t.Errorf("want the shop to read its value again, got %s", response)
	}
}

func TestUserChange_WithinScriptKeepsSessionAndLock(t *testing.T) {
	check.RequireRoot(t, "switch users")
	d := startDaemon(t, "", "mode = '0666'", "")
	for _, handler := range []string{"files", "extension", "package"} {
		t.Run(handler, func(t *testing.T) {
			w := startSharedWorker(t, d, handler)
			w.expectCount(w.get("root", shopUID), 1)
			pidFile, resumeFile := w.dir+"/pid", w.dir+"/resume"
			response := make(chan *harness.Response, 1)
			go func() {
				response <- w.get("shop", shopUID, fmt.Sprint("later_user=", blogUID), "pid_file="+pidFile, "resume_file="+resumeFile)
			}()
			harness.Eventually(t, harness.Timeout, "the script has changed its user", func() (bool, string) {
				_, err := os.Stat(pidFile)
				return err == nil, fmt.Sprint(err)
			})

			if !w.isLocked("shop") {
				t.Error("the session is not locked")
			}
			harness.Must(t, os.WriteFile(resumeFile, nil, 0o644))
			w.expectCount(<-response, 1)
			w.expectCount(w.get("shop", shopUID), 2)
		})
	}
}
