package php

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// confinedSite is a pool without the extension, whose open_basedir hides the daemon's directory.
type confinedSite struct {
	t    *testing.T
	pool *harness.Pool
	dir  string
}

// openBasedir returns the setting that admits only the scripts and the given paths.
func openBasedir(paths ...string) string {
	return "open_basedir=" + strings.Join(append(paths, harness.Scripts), ":")
}

func startConfinedSite(t *testing.T, d *harness.Daemon, ini ...string) confinedSite {
	t.Helper()
	harness.RequirePHP(t)
	dir := harness.NewDir(t)
	harness.CopyPackages(t, dir)
	harness.MkdirForWorkers(t, dir+"/files")
	defaults := []string{
		openBasedir(dir), "coatcheck.socket=" + d.Socket(), "auto_prepend_file=" + harness.Scripts + "/prepend.php",
		"display_errors=On", "html_errors=Off",
	}
	pool := harness.StartPool(t, dir, harness.PoolConfig{Workers: 1, Ini: append(defaults, ini...)})
	return confinedSite{t: t, pool: pool, dir: dir}
}

// run requests reconnect.php in the background.
func (s confinedSite) run(steps string) <-chan *harness.Response {
	response := make(chan *harness.Response, 1)
	go func() {
		response <- s.pool.Get("visitor", "reconnect.php", "steps="+steps, "packages="+s.dir, "files="+s.dir+"/files")
	}()
	return response
}

// awaitState waits until the request is "paused", or is "waiting" for the daemon.
func (s confinedSite) awaitState(response <-chan *harness.Response, state string) {
	s.t.Helper()
	harness.Eventually(s.t, harness.Timeout, "the request is "+state, func() (bool, string) {
		if len(response) > 0 {
			s.t.Fatalf("the request ended before it was %s: %s", state, <-response)
		}
		_, err := os.Stat(s.dir + "/files/" + state)
		return err == nil, fmt.Sprint(err)
	})
}

func (s confinedSite) resume() {
	s.t.Helper()
	harness.Must(s.t, os.RemoveAll(s.dir+"/files/waiting"))
	harness.Must(s.t, os.Remove(s.dir+"/files/paused"))
}

func (s confinedSite) expectOutcomes(response <-chan *harness.Response, want string) {
	s.t.Helper()
	got := (<-response).MustBeOK(s.t).Fields["outcomes"]
	require(s.t, got == want, "outcomes = %s, want %s", got, want)
}

func TestOpenBasedir_RequestWaitsForRestart(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting()+dataSetting)
	s := startConfinedSite(t, d, fmt.Sprint("coatcheck.connect_timeout_ms=", harness.Timeout.Milliseconds()))
	d.Stop()
	response := s.run("start,increment,pause,close")
	s.awaitState(response, "waiting")
	d.Start()
	s.awaitState(response, "paused")
	d.Stop()
	s.resume()
	s.awaitState(response, "waiting")
	d.Start()
	s.expectOutcomes(response, "waited+ok,ok,ok,waited+ok")
	require(t, (<-s.run("start")).MustBeOK(t).Number("n") == 1, "the write was lost")
}

func TestOpenBasedir_RequestWaitsOncePerOutage(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	s := startConfinedSite(t, d, "coatcheck.connect_timeout_ms=500")
	d.Stop()
	response := s.run("trial,client,client,connection,pause,connection,pause,connection,client")
	s.awaitState(response, "paused")
	d.Start()
	s.resume()
	s.awaitState(response, "paused")
	d.Stop()
	s.resume()
	s.expectOutcomes(response, "failed,waited+failed,failed,failed,ok,ok,ok,waited+failed,failed")
}

func TestOpenBasedir_ListedSocketAvoidsWaitInOutage(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	s := startConfinedSite(t, d, openBasedir("DIR", d.Socket()))
	d.Stop()
	stoppedAt := time.Now().Add(-time.Minute)
	harness.Must(t, os.Chtimes(d.Socket(), stoppedAt, stoppedAt))
	s.expectOutcomes(s.run("client"), "failed")
}

// If the path were taken for a directory, the sessions would go to the default socket instead.
func TestOpenBasedir_SavePathCanNameHiddenSocket(t *testing.T) {
	t.Parallel()
	d := harness.StartDaemon(t, harness.SocketGroupSetting())
	s := startConfinedSite(t, d, "session.save_path="+d.Socket(), "coatcheck.socket=DIR/missing")
	(<-s.run("start,increment,close")).MustBeOK(t)

	withDirectory := startConfinedSite(t, d, "session.save_path="+d.Dir)
	require(t, (<-withDirectory.run("start")).MustBeOK(t).Number("n") == 0, "a hidden directory has no namespace of its own")
}

func TestOpenBasedir_RestartKeepsLocksOfLiveHolders(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const lease = 2 * restartLease // with an agent, the restart includes elections
	cfg := leaseConfig(lease, dataSetting)
	cfg.ini = append(cfg.ini, openBasedir("DIR/files", "DIR/packages"))
	s := startSite(t, cfg)
	checkRestartKeepsLiveHolders(t, s, s, lease)
}
