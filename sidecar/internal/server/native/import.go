package native

import (
	"errors"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// importScope is the sessions of one user in one namespace.
type importScope struct{ user, prefix string }

func (c *conn) importScopeOf(prefix []byte) importScope {
	return importScope{user: c.sessions.caller.User, prefix: string(prefix)}
}

// importHold blocks the sessions of one importScope during the final pass of an import, until the
// importer disconnects. Other clients receive the same retryable error as during startup.
type importHold struct {
	importer *conn
	rejected atomic.Int64 // number of requests rejected so far
}

var errImportInProgress = errors.New("sessions are being imported")

// blockedByImport reports whether another connection is importing sessions with this prefix.
func (s *Server) blockedByImport(c *conn, prefix []byte) bool {
	entry, ok := s.importHolds.Load(c.importScopeOf(prefix))
	if !ok {
		return false
	}
	h := entry.(*importHold)
	if h.importer == c {
		return false
	}
	h.rejected.Add(1)
	return true
}

// sessionHold starts or continues a hold, and returns how many requests it has rejected. A
// connection holds at most one namespace.
func sessionHold(c *conn, req wire.SessionHoldRequest) (wire.IntResponse, error) {
	scope := c.importScopeOf(req.Prefix)
	if scope != c.heldImport {
		c.releaseImportHold()
	}
	entry, _ := c.s.importHolds.LoadOrStore(scope, &importHold{importer: c})
	h := entry.(*importHold)
	if h.importer != c {
		return 0, newError(wire.Refused, "busy", "another session import is running")
	}
	c.heldImport = scope
	return wire.IntResponse(h.rejected.Load()), nil
}

func (c *conn) releaseImportHold() {
	if c.heldImport != (importScope{}) {
		c.s.importHolds.Delete(c.heldImport)
		c.heldImport = importScope{}
	}
}

var importOutcomes = [...]wire.TextResponse{
	command.ImportUnchanged: "unchanged",
	command.ImportCopied:    "copied",
	command.ImportRemoved:   "removed",
	command.ImportNewer:     "newer",
	command.ImportEnded:     "ended",
}

func sessionImport(c *conn, req wire.SessionImportRequest) (wire.TextResponse, error) {
	header, err := c.sessionHeader(req.SessionRef)
	if err != nil {
		return "", err
	}
	if req.Data != nil && req.TTLMillis < 1 {
		return "", c.invalidRequest("ttl_ms is %d; it must be at least 1", req.TTLMillis)
	}
	cmd := &command.SessionImport{Header: header, Value: req.Data, TTLMillis: req.TTLMillis, Remove: req.Data == nil}
	if _, err := c.executeChecked(cmd); err != nil {
		return "", err
	}
	return importOutcomes[cmd.Response.Outcome], nil
}
