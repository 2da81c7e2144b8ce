package migrate

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// Import copies sessions from other stores into a daemon.
type Import struct {
	Sources  []Store
	To       *client.Client
	Prefix   string                 // see SessionPrefix
	DryRun   bool                   // count sessions without writing them
	Progress func(seen int)         // optional; called for each session scanned
	copied   map[string]fingerprint // last imported version, by session ID
}

// fingerprint identifies a version of a session.
type fingerprint struct {
	hash    uint64
	expires time.Time
}

// Stats summarizes a pass.
type Stats struct {
	Scanned  int   // sessions found in the sources
	Bytes    int64 // total size of the sessions found
	Copied   int
	Newer    int // skipped: newer or locked in the daemon
	TooLarge int // skipped: larger than limits.max_frame
	Removed  int // deleted from the source since the previous pass
}

// ErrSourceEmptied is returned when all sessions have disappeared from the sources since the
// previous pass. The deletions are not propagated, because that would log out every user.
var ErrSourceEmptied = errors.New("the source is now empty and may have been flushed or restarted; previously imported sessions were retained")

// RunPass copies the sessions that were created or modified since the previous pass, and propagates
// deletions. On error, the returned Stats cover the work done so far.
func (i *Import) RunPass(ctx context.Context) (stats Stats, err error) {
	if i.copied == nil {
		i.copied = make(map[string]fingerprint)
	}
	seen := make(map[string]struct{})
	for _, source := range i.Sources {
		err := source.Each(ctx, func(s Session) error {
			seen[s.ID] = struct{}{}
			stats.Scanned++
			stats.Bytes += int64(len(s.Data))
			if i.Progress != nil {
				i.Progress(stats.Scanned)
			}
			return i.copySession(ctx, s, &stats)
		})
		if err != nil {
			return stats, fmt.Errorf("copy sessions: %w", err)
		}
	}
	if stats.Scanned == 0 && len(i.copied) > 0 {
		return stats, ErrSourceEmptied
	}
	for id, previous := range i.copied {
		if _, found := seen[id]; found || time.Now().After(previous.expires) {
			continue
		}
		if err := i.propagateDeletion(ctx, id, &stats); err != nil {
			return stats, fmt.Errorf("propagate deletions: %w", err)
		}
	}
	return stats, nil
}

// expiryTolerance absorbs the jitter in expiry times that are computed from a relative TTL.
const expiryTolerance = time.Second

// copySession imports s unless the daemon has a newer version.
func (i *Import) copySession(ctx context.Context, s Session, stats *Stats) error {
	current := fingerprint{xxhash.Sum64(s.Data), s.Expires}
	previous, imported := i.copied[s.ID]
	ttl := time.Until(s.Expires).Milliseconds()
	if imported && previous.hash == current.hash && current.expires.Sub(previous.expires) < expiryTolerance || ttl < 1 {
		return nil
	}
	if i.DryRun {
		stats.Copied++
		return nil
	}
	token := rand.Text()
	var opened wire.SessionOpenResponse
	err := i.To.CallInto(ctx, "session.open", i.sessionParams(s.ID, "token", token), &opened)
	if hasCode(err, wire.Busy) {
		stats.Newer++
		return nil
	}
	if err != nil {
		return err
	}
	if opened.Found {
		storedExpiry, err := i.fetchExpiry(ctx, s.ID)
		if err != nil {
			return err
		}
		untouched := imported && storedExpiry.Sub(previous.expires).Abs() < expiryTolerance
		if !untouched && !s.Expires.After(storedExpiry) {
			stats.Newer++
			_, err := i.To.Call(ctx, "session.release", i.sessionParams(s.ID, "token", token))
			return err
		}
	}
	_, err = i.To.Call(ctx, "session.commit", i.sessionParams(s.ID,
		"token", token, "fencing_token", opened.FencingToken, "data", s.Data, "ttl_ms", ttl, "release", true,
		"establish", true))
	if hasCode(err, wire.TooLarge) {
		stats.TooLarge++
		_, err := i.To.Call(ctx, "session.release", i.sessionParams(s.ID, "token", token))
		return err
	}
	if err == nil {
		stats.Copied++
		i.copied[s.ID] = current
	}
	return err
}

func hasCode(err error, code wire.Code) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Code == code
}

// fetchExpiry returns a session's expiry in the daemon, or the zero time if it does not exist.
func (i *Import) fetchExpiry(ctx context.Context, id string) (time.Time, error) {
	var rows wire.List[wire.SessionRow]
	if err := i.To.CallInto(ctx, "server.sessions", wire.Fields("id", id, "limit", 10), &rows); err != nil {
		return time.Time{}, err
	}
	for _, row := range rows {
		if row.Prefix == i.Prefix {
			return time.Now().Add(time.Duration(row.TTLMillis) * time.Millisecond), nil
		}
	}
	return time.Time{}, nil
}

// propagateDeletion destroys a session that was missing from a scan. Scans can skip sessions, so it
// rechecks the sources first. A session that has since been used in the daemon is retained.
func (i *Import) propagateDeletion(ctx context.Context, id string, stats *Stats) error {
	for _, source := range i.Sources {
		s, err := source.Get(ctx, id)
		if err != nil {
			return err
		}
		if s != nil {
			return i.copySession(ctx, *s, stats)
		}
	}
	storedExpiry, err := i.fetchExpiry(ctx, id)
	if err != nil {
		return err
	}
	if storedExpiry.Sub(i.copied[id].expires).Abs() < expiryTolerance {
		if _, err := i.To.Call(ctx, "session.destroy", i.sessionParams(id)); err != nil {
			return err
		}
		stats.Removed++
	}
	delete(i.copied, id)
	return nil
}

// sessionParams returns the parameters that identify a session, followed by the given ones.
func (i *Import) sessionParams(id string, namesAndValues ...any) wire.Pairs {
	return append(wire.Fields("id", id, "prefix", i.Prefix), wire.Fields(namesAndValues...)...)
}

// Hold blocks PHP's session requests for the final pass, until i.To is closed. It returns the
// number of requests blocked so far and may be polled.
func (i *Import) Hold(ctx context.Context) (int64, error) {
	var blocked wire.IntResponse
	err := i.To.CallInto(ctx, "session.hold", wire.Fields("prefix", i.Prefix), &blocked)
	return int64(blocked), err
}
