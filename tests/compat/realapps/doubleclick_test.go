//go:build realapps

package realapps

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// The second click cancels the first request, whose response has the new session ID.
func TestPostfixAdmin_DoubleClickLogsIn(t *testing.T) {
	app := postfixAdmin
	db := startDatabase(t)
	docroot := app.install(t, db)
	for _, m := range modes {
		t.Run(string(m), func(t *testing.T) {
			daemon := startDaemon(t)
			admin := newBrowser(t, startSite(t, daemon, db, docroot, m))
			form := fillPostfixAdminLogin(admin, app.expectLoginForm(admin, "on the first visit"))

			// PostfixAdmin opens the session before it checks the password.
			unlockAdmins := db.lockTable(t, postfixAdminSchema(filepath.Dir(docroot))+".admin")
			ctx, cancelFirstClick := context.WithCancel(t.Context())
			defer cancelFirstClick()
			request, err := http.NewRequestWithContext(ctx, http.MethodPost, siteURL.String()+"login.php",
				strings.NewReader(form.Encode()))
			harness.Must(t, err)
			request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			var clicks sync.WaitGroup
			clicks.Go(func() {
				response, err := admin.client.Do(request)
				if err == nil {
					response.Body.Close()
				}
				if !errors.Is(err, context.Canceled) {
					t.Errorf("the first click ended with %v, want it canceled", err)
				}
			})
			db.awaitConnectionState(t, "Waiting for table metadata lock")

			cancelFirstClick()
			clicks.Wait()
			clicks.Go(func() { admin.post("login.php", form) })
			awaitSessionWaiter(t, daemon, docroot, m)
			unlockAdmins()
			clicks.Wait()
			app.expectLoggedIn(admin, "after a double click")
		})
	}
}

// lockTable blocks all queries of a table until unlock is called.
func (db database) lockTable(t *testing.T, table string) (unlock func()) {
	t.Helper()
	client := db.command("--unbuffered")
	input, err := client.StdinPipe()
	harness.Must(t, err)
	process := harness.StartProcess(t, harness.NewDir(t)+"/log", client)
	_, err = fmt.Fprintf(input, "LOCK TABLES %s WRITE; SELECT 'acquired';\n", table)
	harness.Must(t, err)
	harness.Eventually(t, harness.Timeout, "the table is locked", func() (bool, string) {
		return strings.HasPrefix(process.Log(), "acquired"), process.Tail()
	})
	return func() { harness.Must(t, input.Close()) }
}

func (db database) awaitConnectionState(t *testing.T, state string) {
	t.Helper()
	harness.Eventually(t, harness.Timeout, "a connection has the state "+state, func() (bool, string) {
		list, err := db.command("--execute=SHOW PROCESSLIST").Output()
		harness.Must(t, err)
		return strings.Contains(string(list), state), string(list)
	})
}

// awaitSessionWaiter waits until a request for a script in docroot is blocked on a session lock.
func awaitSessionWaiter(t *testing.T, daemon *harness.Daemon, docroot string, m mode) {
	t.Helper()
	harness.Eventually(t, harness.Timeout, "a request waits for the session", func() (bool, string) {
		if m != withFiles {
			waiters := harness.Field(t, daemon.MustCall("server.status"), "waiters")
			return waiters == int64(1), fmt.Sprint(waiters, " waiters")
		}
		waiters := harness.FileLockWaiters(t)
		return slices.ContainsFunc(waiters, func(pid int) bool {
			cwd, err := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid)) // php-fpm changes to the script's directory
			return err == nil && cwd == docroot
		}), fmt.Sprint("blocked processes: ", waiters)
	})
}
