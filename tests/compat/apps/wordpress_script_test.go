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
	return w.superviseScript(code, duringPause, func(name string) string {
		response, err := w.newBrowser().client.Get(w.pool.Web.URL + "/?probe=script&name=" + name)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		content, _ := io.ReadAll(response.Body) // a request that dies may cut its response short
		return string(content)
	})
}

// runPausingCommand is like runPausingScript, in a command that uses the daemon at socket.
func (w *wordpress) runPausingCommand(socket, code string, duringPause func()) (output string) {
	w.t.Helper()
	return w.superviseScript(code, duringPause, func(name string) string {
		cmd := w.newPHPCommand(filepath.Join(w.app, "wp.php"), "script", "run", name)
		cmd.Env = append(cmd.Env, "COATCHECK_SOCKET="+socket)
		out, err := cmd.CombinedOutput()
		if err != nil {
			return string(out) + err.Error()
		}
		return string(out)
	})
}

func (w *wordpress) superviseScript(code string, duringPause func(), run func(name string) string) string {
	w.t.Helper()
	name := rand.Text()
	writeFile(w.t, filepath.Join(w.content, "script-"+name+".php"), "<?php "+code+"; return '';")
	bodies := make(chan string, 1)
	go func() { bodies <- run(name) }()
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
