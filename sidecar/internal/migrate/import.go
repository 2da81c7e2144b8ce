package migrate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Import copies sessions from other stores into a daemon.
type Import struct {
	Sources    []Source
	To         *client.Client
	Prefix     string         // see SessionPrefix
	Owner      string         // the name of the sessions' user
	History    *History       // the sessions imported so far
	AllowEmpty bool           // accept sources without sessions
	Progress   func(seen int) // optional; called for each session scanned

	isDryRun bool                   // see Scan
	sent     map[string]fingerprint // last version that this process sent, by session ID

	hasDeferredSync bool // see awaitSync
}

// fingerprint identifies a version of a session.
type fingerprint struct {
	hash    uint64
	expires time.Time
}

func (f fingerprint) matches(other fingerprint) bool {
	return f.hash == other.hash && f.expires.Sub(other.expires).Abs() < expiryTolerance
}

// Stats summarizes a pass.
type Stats struct {
	Scanned  int   // sessions found in the sources
	Bytes    int64 // total size of the sessions found
	Outcomes Tally

	storedBytes  int64         // the memory that the sessions take in the daemon
	largestBytes int64         // the same for the largest session
	duration     time.Duration // of reading all sources
	startup      time.Duration // the longest that a source took to yield its first session
}

// PredictWait returns how long a final pass would block requests, given the result of Scan. The pass
// before it notices the switch only at a session, so a query that has just begun runs to its end.
func (s Stats) PredictWait() time.Duration {
	const precision = 100 * time.Millisecond
	return (s.startup + s.duration).Truncate(precision) + precision
}

// ErrNoSessions is returned for a source without sessions. The address may be wrong, or the source
// may have been flushed, so no deletions are propagated.
var ErrNoSessions = errors.New("no sessions found")

// RunPass copies the sessions that were created or modified since the previous pass, and propagates
// deletions. On error, the returned Stats cover the work done so far.
func (i *Import) RunPass(ctx context.Context) (Stats, error) {
	return i.runPass(ctx, func() error { return nil })
}

// Scan is like RunPass, but only counts the sessions. It needs no History.
func (i *Import) Scan(ctx context.Context) (Stats, error) {
	dryRun := *i
	dryRun.isDryRun = true
	return dryRun.RunPass(ctx)
}

// RunFinalPass is like RunPass, but repeats a failed pass for as long as a host may take to switch. Once
// requests continue, no later pass can correct the sessions that they use.
func (i *Import) RunFinalPass(ctx context.Context, switchedAt time.Time) (Stats, error) {
	for {
		stats, err := i.RunPass(ctx)
		// The first pass has verified the key prefix, and a visitor can choose an ID of any shape.
		stats.Outcomes[MalformedID] += stats.Outcomes[InvalidID]
		delete(stats.Outcomes, InvalidID)
		isComplete := err == nil || errors.Is(err, ErrNoSessions)
		if isComplete || time.Since(switchedAt) > switchTimeout {
			return stats, err
		}
		select {
		case <-ctx.Done():
			return stats, err
		case <-time.After(passInterval):
		}
	}
}

// runPass calls checkpoint before each session, and stops if that returns an error.
func (i *Import) runPass(ctx context.Context, checkpoint func() error) (Stats, error) {
	stats, err := i.copyChanges(ctx, checkpoint)
	if i.hasDeferredSync && ctx.Err() == nil {
		if syncErr := i.awaitSync(ctx); syncErr != nil {
			return stats, syncErr
		}
	}
	return stats, err
}

// awaitSync returns once a power failure cannot undo the imports. Any listing waits for that.
func (i *Import) awaitSync(ctx context.Context) error {
	var rows wire.List[wire.SessionRow]
	if err := i.To.CallInto(ctx, "server.sessions", wire.Fields("id", "none", "prefix", i.Prefix), &rows); err != nil {
		return fmt.Errorf("wait for the daemon's disk: %w", err)
	}
	i.hasDeferredSync = false
	return nil
}

func (i *Import) copyChanges(ctx context.Context, checkpoint func() error) (Stats, error) {
	if i.sent == nil {
		i.sent = make(map[string]fingerprint)
	}
	stats := Stats{Outcomes: Tally{}}
	seen := make(map[string]struct{})
	var errEmpty error
	for _, source := range i.Sources {
		scannedBefore := stats.Scanned
		start := time.Now()
		err := source.Each(ctx, stats.Outcomes, func(s Session) error {
			if err := checkpoint(); err != nil {
				return err
			}
			if stats.Scanned == scannedBefore {
				stats.startup = max(stats.startup, time.Since(start))
			}
			if _, isInSeveralSources := seen[s.ID]; !isInSeveralSources {
				cost := store.EstimateImportCost(i.Prefix, s.ID, i.Owner, s.Data)
				stats.storedBytes += cost
				stats.largestBytes = max(stats.largestBytes, cost)
			} else if s.Precedence == ReplacesOwn {
				s.Precedence = ReplacesNone
			}
			seen[s.ID] = struct{}{}
			stats.Scanned++
			stats.Bytes += int64(len(s.Data))
			if i.Progress != nil {
				i.Progress(stats.Scanned)
			}
			return i.copySession(ctx, s, stats.Outcomes)
		})
		if err != nil {
			return stats, fmt.Errorf("copy sessions from %s: %w", source, err)
		}
		stats.duration += time.Since(start)
		if stats.Scanned == scannedBefore && !i.AllowEmpty {
			errEmpty = fmt.Errorf("%w in %s", ErrNoSessions, source)
		}
	}
	if errEmpty != nil || i.isDryRun {
		return stats, errEmpty
	}
	for id := range i.History.entries {
		if _, found := seen[id]; found {
			continue
		}
		if err := checkpoint(); err != nil {
			return stats, err
		}
		if err := i.propagateDeletion(ctx, id, stats.Outcomes); err != nil {
			return stats, fmt.Errorf("propagate deletions: %w", err)
		}
	}
	return stats, nil
}

// expiryTolerance absorbs the jitter in expiry times that are computed from a relative TTL.
const expiryTolerance = time.Second

// importOutcomes translates the results of session.import.
var importOutcomes = map[wire.TextResponse]Outcome{
	"copied": Copied, "unchanged": Unchanged, "removed": Removed, "newer": Newer, "ended": Ended,
}

func (i *Import) copySession(ctx context.Context, s Session, outcomes Tally) error {
	current := fingerprint{xxhash.Sum64(s.Data), s.Expires}
	previous, wasSent := i.sent[s.ID]
	ttl := time.Until(s.Expires)
	switch {
	case wasSent && previous.matches(current):
		outcomes[Unchanged]++
		return nil
	case ttl < expiryTolerance: // the daemon may already have dropped its tombstone
		outcomes[Expired]++
		return nil
	case i.isDryRun:
		outcomes[WouldCopy]++
		return nil
	}
	isLatest := s.Precedence == ReplacesAny || s.Precedence == ReplacesOwn && i.History.hasOtherVersion(s.ID, current)
	// The ID is recorded first, because a failed request may have been applied.
	if err := i.History.add(s.ID, current); err != nil {
		return fmt.Errorf("record the session in --state-dir: %w", err)
	}
	outcome, err := i.send(ctx, s.ID, "data", append([]byte{}, s.Data...), "ttl_ms", ttl.Milliseconds(), "latest", isLatest)
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.TooLarge {
		outcomes[TooLarge]++
		return nil
	}
	if err != nil {
		return err
	}
	outcomes[outcome]++
	i.sent[s.ID] = current
	i.History.entries[s.ID] = current
	return nil
}

// propagateDeletion removes a session that was missing from a scan. Scans can miss sessions, so it
// rechecks the sources first. The daemon retains a session that a request has used there.
func (i *Import) propagateDeletion(ctx context.Context, id string, outcomes Tally) error {
	for _, source := range i.Sources {
		s, err := source.Get(ctx, id)
		if err != nil {
			return err
		}
		if s != nil {
			return i.copySession(ctx, *s, outcomes)
		}
	}
	outcome, err := i.send(ctx, id)
	if err != nil {
		return err
	}
	if outcome == Removed {
		outcomes[Removed]++
	}
	delete(i.History.entries, id)
	return nil
}

func (i *Import) send(ctx context.Context, id string, namesAndValues ...any) (Outcome, error) {
	params := append(wire.Fields("id", id, "prefix", i.Prefix, "defer_sync", true), wire.Fields(namesAndValues...)...)
	i.hasDeferredSync = true
	delete(i.sent, id) // if the request fails, the daemon may have either version
	var result wire.TextResponse
	if err := i.To.CallInto(ctx, "session.import", params, &result); err != nil {
		return 0, err
	}
	outcome, ok := importOutcomes[result]
	if !ok {
		return 0, fmt.Errorf("session.import returned %q; use the same version of coatcheck as the daemon", result)
	}
	return outcome, nil
}

// Hold blocks PHP's session requests for the final pass, until i.To is closed. It returns the
// number of requests blocked so far and may be polled.
func (i *Import) Hold(ctx context.Context) (int64, error) {
	var blocked wire.IntResponse
	err := i.To.CallInto(ctx, "session.hold", wire.Fields("prefix", i.Prefix), &blocked)
	return int64(blocked), err
}

// passInterval is the pause before a pass is repeated.
const passInterval = time.Second

var errSwitched = errors.New("PHP has switched to coatcheck")

// CopyUntilSwitch runs passes until the hold blocks a request, so that little remains for the final
// pass. It calls afterPass with the result of each, and continues after a failed one.
//
// It returns the last time at which no request was blocked yet.
func (i *Import) CopyUntilSwitch(ctx context.Context, afterPass func(error)) (time.Time, error) {
	lastPoll := time.Now()
	pollHold := func() error {
		if time.Since(lastPoll) < pollInterval {
			return nil
		}
		blocked, err := i.Hold(ctx)
		if err != nil {
			return err
		}
		if blocked > 0 {
			return errSwitched
		}
		lastPoll = time.Now()
		return nil
	}
	nextPass := time.After(passInterval)
	for {
		select {
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		case <-nextPass:
			if _, err := i.runPass(ctx, pollHold); !errors.Is(err, errSwitched) {
				afterPass(err)
			}
			nextPass = time.After(passInterval)
		case <-time.After(pollInterval):
		}
		switch err := pollHold(); {
		case errors.Is(err, errSwitched):
			return lastPoll, nil
		case err != nil:
			return time.Time{}, err
		}
	}
}
