package apps

import (
	"crypto/rand"
	"io"
	"os"
	"path/filepath"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// runScript runs PHP code in a request, and returns what it returns. The request may fail. The code
// can use $wpdb, and sql() and pause() of probe.php.
func (w *wordpress) runScript(code string) string {
	w.t.Helper()
	return w.runPausingScript(code, func() { w.t.Fatal("unexpected pause in ", code) })
}

// runPausingScript is like runScript, and calls duringPause each time the code calls pause().
func (w *wordpress) runPausingScript(code string, duringPause func()) (body string) {
	w.t.Helper()
	name := rand.Text()
	writeFile(w.t, filepath.Join(w.content, "script-"+name+".php"), "<?php "+code+"; return '';")
	bodies := make(chan string, 1)
	go func() {
		response, err := w.newBrowser().client.Get(w.pool.Web.URL + "/?probe=script&name=" + name)
		if err != nil {
			bodies <- err.Error()
			return
		}
		defer response.Body.Close()
		content, _ := io.ReadAll(response.Body) // a request that dies may cut its response short
		bodies <- string(content)
	}()
	paused := filepath.Join(w.content, "paused-"+name)
	for {
		harness.Eventually(w.t, harness.Timeout, "the script pauses or ends", func() (bool, string) {
			return len(bodies) > 0 || exists(paused), w.pool.Tail()
		})
		if len(bodies) > 0 {
			return <-bodies
		}
		duringPause()
		harness.Must(w.t, os.Remove(paused))
	}
}

// expectScript fails the test unless the code returns want.
func (w *wordpress) expectScript(code, want string) {
	w.t.Helper()
	if got := w.runScript(code); got != want {
		w.t.Fatalf("%s: got %q, want %q\n%s", code, got, want, w.pool.Tail())
	}
}
