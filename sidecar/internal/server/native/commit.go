package native

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// commitOverhead is the frame space reserved for the fields of session.commit other than the data.
// A merged session larger than MaxFrame-commitOverhead could be read but not written back.
const commitOverhead = 8 << 10

var conflictPolicies = map[string]command.ConflictPolicy{
	mergeAfterTimeout: command.ConflictMerge,
	"":                command.ConflictOverwrite,
	"overwrite":       command.ConflictOverwrite,
	"reject":          command.ConflictReject,
	"merge":           command.ConflictMerge,
}

func sessionCommit(c *conn, req wire.SessionCommitRequest) (wire.SessionCommitResponse, error) {
	cmd, err := c.commitCommand(req)
	if err != nil {
		return wire.SessionCommitResponse{}, err
	}
	if !req.Touch && !req.Bookkeeping {
		c.client.RecordChange(cmd, req.Token, c.clientInfo)
	}
	r, err := c.execute(cmd)
	switch {
	case err != nil:
		return wire.SessionCommitResponse{}, err
	case r.Reason == command.TooLong:
		return wire.SessionCommitResponse{}, wire.TooLargeError("the merged session", int(r.RequiredBytes), cmd.Merge.MaxBytes)
	}
	session.ReportCommit(c.s.net.Log, c.s.cfg.Metrics.sessions, c.clientInfo, cmd, r)
	if r.Status == command.Refused {
		return wire.SessionCommitResponse{}, rejectionError(&r)
	}
	return wire.SessionCommitResponse{
		Stored: r.Applied, Released: cmd.Response.Released, Revision: cmd.Response.Revision, Changed: cmd.Response.Changed,
	}, nil
}

func (c *conn) commitCommand(req wire.SessionCommitRequest) (*command.SessionCommit, error) {
	header, err := c.openSessionHeader(req.OpenSessionRef)
	policy, validPolicy := conflictPolicies[string(req.OnConflict)]
	switch {
	case err != nil:
		return nil, err
	case !req.Touch && req.Data == nil:
		return nil, c.invalidRequest("data or touch is required")
	case req.TTLMillis < 1:
		return nil, c.invalidRequest("ttl_ms is %d; it must be at least 1", req.TTLMillis)
	case !validPolicy:
		return nil, c.invalidRequest("on_conflict is %q; it must be overwrite, reject, merge or merge_after_timeout", req.OnConflict)
	}
	cmd := &c.reused.commit
	*cmd = command.SessionCommit{
		Header:          header,
		Guard:           command.Guard{Token: req.Token, FencingToken: uint64(req.FencingToken), Revision: uint64(req.Revision)},
		Value:           req.Data,
		Label:           session.ShortenLabel(req.Label),
		TTLMillis:       req.TTLMillis,
		Touch:           req.Touch,
		Release:         req.Release,
		Protect:         req.Successor,
		Bookkeeping:     req.Bookkeeping,
		Recreate:        req.Recreate,
		Background:      req.Background,
		OnConflict:      policy,
		CreateIfMissing: req.Touch && req.Data != nil,
	}
	if req.Successor {
		cmd.Replaces = c.predecessor.handle
		c.predecessor = predecessor{}
	}
	if req.MergeBase != nil {
		cmd.Merge = &command.MergeInput{
			Base: req.MergeBase, Format: string(req.Format), Keys: string(req.MergeKeys),
			LabelKey: string(req.LabelKey), MaxBytes: c.s.cfg.MaxFrame - commitOverhead,
			BaseLabel: req.BaseLabel, UnixTime: time.Now().Unix(), TimedOut: string(req.OnConflict) == mergeAfterTimeout,
		}
	}
	return cmd, nil
}

// mergeAfterTimeout is the policy of a client that has given up waiting for the lock.
const mergeAfterTimeout = "merge_after_timeout"
