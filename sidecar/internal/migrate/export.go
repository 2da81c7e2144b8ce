package migrate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// Export copies sessions from a daemon to another store. It applies each version at most once, so
// a repeated run cannot undo what has happened in the destination since.
type Export struct {
	Outcomes Tally

	to      Store
	history *History             // the versions exported so far; save it only after closing to
	expires map[string]time.Time // of the sessions in the destination, by ID
}

// NewExport lists the sessions in the destination.
func NewExport(ctx context.Context, to Store, history *History) (*Export, error) {
	e := &Export{Outcomes: Tally{}, to: to, history: history, expires: make(map[string]time.Time)}
	err := to.Each(ctx, Tally{}, func(s Session) error {
		e.expires[s.ID] = s.Expires
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list the sessions in %s: %w", to, err)
	}
	return e, nil
}

// Apply copies a session, or deletes the stale version of a destroyed one.
func (e *Export) Apply(ctx context.Context, s store.ExportedSession) error {
	err := e.applyVersion(ctx, s)
	if errors.Is(err, errOtherOwner) {
		e.Outcomes[Taken]++
		return nil
	}
	return err
}

func (e *Export) applyVersion(ctx context.Context, s store.ExportedSession) error {
	version := fmt.Sprintf("%s/%d/%d", command.HandleOf(s.ID), s.Revision, s.ExpiresAt)
	wasExported := e.history.contains(version)
	existing, exists := e.expires[s.ID]
	expires := time.UnixMilli(s.ExpiresAt)
	switch {
	case s.Data == nil && wasExported:
	case s.Data == nil:
		// The listing omits files that look expired, but the site may have a longer lifetime.
		if err := e.to.Delete(ctx, s.ID); err != nil {
			return err
		}
		if exists {
			e.Outcomes[Removed]++
		}
	case wasExported:
		e.Outcomes[AlreadyExported]++
	case existing.After(expires) && existing.After(time.UnixMilli(s.ImportedUntil).Add(expiryTolerance)):
		// The version that was imported is not newer, even if it has the longer lifetime.
		e.Outcomes[Newer]++
	default:
		if err := e.to.Put(ctx, Session{ID: s.ID, Data: s.Data, Expires: expires}); err != nil {
			return err
		}
		e.Outcomes[Copied]++
	}
	e.history.entries[version] = fingerprint{}
	return nil
}
