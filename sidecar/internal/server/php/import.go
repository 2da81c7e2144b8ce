package php

import (
	"errors"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// importHold blocks the sessions of one namespace during the final pass of an import, until the
// importer disconnects. Other clients receive the same retryable error as during startup.
type importHold struct {
	importer *conn
	rejected atomic.Int64 // number of requests rejected so far
}

var errImportInProgress = errors.New("sessions are being imported")

// blockedByImport reports whether another connection is importing sessions with this prefix.
func (s *Server) blockedByImport(c *conn, prefix []byte) bool {
	entry, ok := s.importHolds.Load(c.sessionBucket(prefix))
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
	bucket := c.sessionBucket(req.Prefix)
	if bucket != c.importBucket {
		c.releaseImportHold()
	}
	entry, _ := c.s.importHolds.LoadOrStore(bucket, &importHold{importer: c})
	h := entry.(*importHold)
	if h.importer != c {
		return 0, newError(wire.Refused, "busy", "another session import is running")
	}
	c.importBucket = bucket
	return wire.IntResponse(h.rejected.Load()), nil
}

func (c *conn) releaseImportHold() {
	if c.importBucket != "" {
		c.s.importHolds.Delete(c.importBucket)
		c.importBucket = ""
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
