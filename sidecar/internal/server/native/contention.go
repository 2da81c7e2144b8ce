package native

import (
	"strings"
	"time"
	"unicode"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
)

// maxRouteBytes is the length to which routes are truncated.
const maxRouteBytes = 255

// sanitizeRoute makes a route safe for terminals and logs. The result is no longer than the input.
func sanitizeRoute(route []byte) string {
	return strings.Map(func(r rune) rune {
		if r == unicode.ReplacementChar || !unicode.IsGraphic(r) {
			return '?'
		}
		return r
	}, string(route))
}

// logSlowWait logs a wait that has reached lock.slow_wait. It is safe for concurrent use.
func (s *Server) logSlowWait(res *acquireResult, err error) {
	_, isSession := res.cmd.(*command.SessionOpen)
	isLoggedAsBusy := isSession && err == nil && res.Status == command.Busy
	if s.cfg.SlowWait == 0 || res.waited < s.cfg.SlowWait || isLoggedAsBusy {
		return
	}
	key := string(res.cmd.Head().Key)
	attrs := []any{"lock", locks.TruncateForLog(key)}
	if isSession {
		attrs = []any{"session", command.HandleOf(key)}
	}
	log := s.cfg.Log
	if !s.slowWaitLogs.Allow(time.Now()) {
		log = s.net.Log // counts the records that it suppresses
	}
	client := res.cmd.LockClaim().Client
	log.Warn("slow lock wait", append(attrs,
		"tenant", s.cfg.Tenant.Name, "pid", client.PID, "route", client.Route, "blocked_by", res.blockedBy,
		"waited", res.waited.Round(time.Millisecond).String(), "outcome", locks.WaitOutcome(res.Result, err))...)
}
