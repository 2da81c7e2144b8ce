package php

import (
	"errors"
	"sync/atomic"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// hold blocks the sessions of one namespace during the final pass of an import. Other clients are
// told to retry, as by a daemon that is starting. It lasts until the importer disconnects.
type hold struct {
	importer *conn
	deferred atomic.Int64 // requests that were told to retry
}

var errHeld = errors.New("sessions are being imported")

// holds reports whether c must wait for an import before it uses sessions with this prefix.
func (s *Server) holds(c *conn, prefix []byte) bool {
	entry, ok := s.held.Load(c.sessionBucket(prefix))
	if !ok {
		return false
	}
	h := entry.(*hold)
	if h.importer == c {
		return false
	}
	h.deferred.Add(1)
	return true
}

// sessionHold starts or continues a hold, and returns how many requests it has deferred. A
// connection holds at most one namespace.
func sessionHold(c *conn, req wire.SessionHoldRequest, w *wire.Writer) error {
	bucket := c.sessionBucket(req.Prefix)
	if bucket != c.heldBucket {
		c.endHold()
	}
	entry, _ := c.s.held.LoadOrStore(bucket, &hold{importer: c})
	h := entry.(*hold)
	if h.importer != c {
		return failure(wire.Refused, "busy", "another client holds sessions: an import is running")
	}
	c.heldBucket = bucket
	w.Int(h.deferred.Load())
	return nil
}

func (c *conn) endHold() {
	if c.heldBucket != "" {
		c.s.held.Delete(c.heldBucket)
		c.heldBucket = ""
	}
}
