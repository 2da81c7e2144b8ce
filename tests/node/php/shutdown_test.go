package php

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// PHP's final write must not depend on anything that the script can exhaust or disable.
func TestShutdown_WritesAndUnlocksAfterHostileScript(t *testing.T) {
	forEachHandler(t, siteConfig{workers: 2}, func(_ *testing.T, s scriptedSite) {
		for _, step := range []string{"unregister", "exhaust:100", "exhaust:1000", "exhaust:5000"} {
			v := s.login()
			s.run(v, "set:a:1,"+step+",exit")
			s.awaitStatus("locks", 0)
			s.assertStored(v, `{"a":"1","user":"eve"}`)
		}
	})
}

func TestShutdown_ReconnectLeavesWorkerUsable(t *testing.T) {
	cfg := siteConfig{workers: 1, socketActivated: true, daemon: dataSetting}
	forEachHandler(t, cfg, func(_ *testing.T, s scriptedSite) {
		request := s.start(s.login(), "set:a:1,pause,exit", "ini[coatcheck.timeout_ms]=500", noLockWait)
		s.Kill()
		request.finish()
		s.Start()
		s.assertStored(s.login(), `{"user":"eve"}`)
	})
}

// The extension disconnects too, so that its next request gets a new liveness byte.
func TestShutdown_ClosesConnectionOpenedForFinalWrite(t *testing.T) {
	forEachHandler(t, siteConfig{workers: 1, daemon: dataSetting}, func(_ *testing.T, s scriptedSite) {
		v := s.login()
		request := s.start(v, "set:a:1,pause,exit")
		s.Restart()
		request.finish()
		s.awaitStatus("connections", 1) // the one that asks
		s.assertStored(v, `{"a":"1","user":"eve"}`)
	})
}

func TestShutdown_CallbackNamedDestroyLogsOut(t *testing.T) {
	forFilesAndEachHandler(t, siteConfig{}, checkLogoutAtShutdown)
}

func checkLogoutAtShutdown(t *testing.T, s scriptedSite) {
	for _, step := range []string{"destroy_at_shutdown", "destroy_at_shutdown_in_handler"} {
		v := s.login()
		s.run(v, step+",exit").MustBeOK(t)
		require(t, s.countKeys(v) == 0, "%s: the visitor is still logged in", step)
	}
}

func TestShutdown_FinalWriteAboveMemoryLimitUnlocks(t *testing.T) {
	forFilesAndEachHandler(t, siteConfig{workers: 1}, checkFinalWriteAboveMemoryLimit)
}

// The sizes exhaust the memory at different points between serialization and the socket.
func checkFinalWriteAboveMemoryLimit(t *testing.T, s scriptedSite) {
	for _, sizeMiB := range []int{4, 6, 9} {
		v := s.login()
		s.run(v, fmt.Sprintf("grow:%d,exit", sizeMiB))
		s.awaitStatus("locks", 0)
		require(t, s.countKeys(v) > 0, "%d MiB: the session is lost", sizeMiB)
	}
}

// The child inherits a connection that is newer than the request's first lock.
func TestShutdown_ChildDoesNotKeepLockAfterReconnect(t *testing.T) {
	forEachHandler(t, leaseConfig(longLease, dataSetting), func(t *testing.T, s scriptedSite) {
		request := s.start(s.login(), fmt.Sprintf("pause,reopen,leak_lock:report,spawn:%d,exit", os.Getpid()))
		s.Restart()
		request.finish().MustBeOK(t)
		s.awaitStatus("locks", 0)
	})
}

// The request gives up waiting, and closes its connection before the daemon reads the write.
func TestShutdown_WriteToSuspendedDaemonIsApplied(t *testing.T) {
	forEachHandler(t, siteConfig{workers: 1}, func(t *testing.T, s scriptedSite) {
		v := s.login()
		request := s.start(v, "set:a:1,pause,exit", "ini[coatcheck.timeout_ms]=1000", noLockWait)
		s.Pause(t)
		response := request.finish()
		s.Resume()
		response.MustWarn(t, "outcome unknown")
		require(t, s.countKeys(v) == 2, "the write is lost")
	})
}

// optionalFunctions are those that a host may list in disable_functions.
var optionalFunctions = []string{
	"debug_backtrace", "error_log", "get_cfg_var", "getmypid", "posix_getpid", "stream_select", "stream_socket_recvfrom",
	"stream_socket_shutdown", "stream_wrapper_register",
}

func TestPackage_WorksWithoutOptionalFunctions(t *testing.T) {
	for _, function := range optionalFunctions {
		t.Run(function, func(t *testing.T) {
			check.Slow(t)
			forEachHandler(t, disableFunctions(function), checkSessionLifecycle)
		})
	}
	t.Run("all", func(t *testing.T) {
		forFilesAndEachHandler(t, disableFunctions(optionalFunctions...), checkSessionLifecycle)
	})
}

func disableFunctions(names ...string) siteConfig {
	return siteConfig{workers: 1, ini: []string{"disable_functions=" + strings.Join(names, ",")}}
}

func checkSessionLifecycle(t *testing.T, s scriptedSite) {
	v := s.login()
	s.run(v, "set:a:1,exit").MustBeOK(t)
	v = s.successor(s.run(v, "move").MustBeOK(t))
	require(t, s.countKeys(v) == 2, "the session is incomplete")
	s.run(v, "destroy").MustBeOK(t)
	require(t, s.countKeys(v) == 0, "the visitor is still logged in")
}

// The child inherits every descriptor of the pure PHP client.
func TestRestart_ChildDoesNotKeepKilledWorkersLock(t *testing.T) {
	forEachHandler(t, leaseConfig(longLease, dataSetting), func(_ *testing.T, s scriptedSite) {
		v := s.login()
		request := s.start(v, fmt.Sprintf("spawn:%d,pause", os.Getpid()))
		s.Restart()
		request.kill(syscall.SIGKILL)
		s.awaitStatus("locks", 0)
	})
}
