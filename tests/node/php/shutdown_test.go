package php

import (
	"fmt"
	"os"
	"syscall"
	"testing"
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

// PHP may crash when it reuses a persistent stream that was opened after its streams had shut down.
// The extension disconnects too, so that its next request gets a new liveness byte.
func TestShutdown_ReconnectIsNotPersistent(t *testing.T) {
	forEachHandler(t, siteConfig{workers: 1, daemon: dataSetting}, func(_ *testing.T, s scriptedSite) {
		v := s.login()
		request := s.start(v, "set:a:1,pause,exit")
		s.Restart()
		request.finish()
		s.awaitStatus("connections", 1) // the one that asks
		s.assertStored(v, `{"a":"1","user":"eve"}`)
	})
}

func TestPackage_WorksWithoutOptionalFunctions(t *testing.T) {
	for _, function := range []string{"stream_select", "stream_socket_recvfrom", "stream_socket_shutdown", "stream_wrapper_register"} {
		t.Run(function, func(t *testing.T) {
			forEachHandler(t, siteConfig{workers: 1, ini: []string{"disable_functions=" + function}}, func(t *testing.T, s scriptedSite) {
				v := s.login()
				s.run(v, "set:a:1,exit").MustBeOK(t)
				s.assertStored(v, `{"a":"1","user":"eve"}`)
			})
		})
	}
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
