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
	From     []Store
	To       *client.Client
	Prefix   string           // see SessionPrefix
	DryRun   bool             // only read
	Progress func(seen int)   // is called after each session; nil: nothing is
	copied   map[string]image // by id: what the daemon has from us
}

// image is a session as it was copied.
type image struct {
	hash    uint64
	expires time.Time
}

// Counts is what a pass did.
type Counts struct {
	Seen    int   // sessions in the other stores
	Bytes   int64 // of their data
	Copied  int
	Newer   int // sessions that are newer in the daemon, or in use there
	Large   int // sessions that are larger than the daemon's limits.max_frame
	Removed int // sessions that ended in the other store since the last pass
}

// ErrEmptied is returned when the other stores have lost all sessions since the last pass. The
// daemon keeps its copies, because everybody would be logged out otherwise.
var ErrEmptied = errors.New("the old store had sessions before, and now it has none: was it emptied or restarted? The daemon keeps those that were copied")

// Pass copies the sessions that are new or have changed since the last pass, and removes those that
// have ended.
func (i *Import) Pass(ctx context.Context) (c Counts, err error) {
	if i.copied == nil {
		i.copied = make(map[string]image)
	}
	seen := make(map[string]struct{})
	for _, from := range i.From {
		err := from.Each(ctx, func(s Session) error {
			seen[s.ID] = struct{}{}
			c.Seen++
			c.Bytes += int64(len(s.Data))
			if i.Progress != nil {
				i.Progress(c.Seen)
			}
			return i.copy(ctx, s, &c)
		})
		if err != nil {
			return c, fmt.Errorf("copy sessions: %w", err)
		}
	}
	if c.Seen == 0 && len(i.copied) > 0 {
		return c, ErrEmptied
	}
	for id, was := range i.copied {
		if _, there := seen[id]; there || time.Now().After(was.expires) {
			continue
		}
		if err := i.removeEnded(ctx, id, &c); err != nil {
			return c, fmt.Errorf("remove sessions that have ended: %w", err)
		}
	}
	return c, nil
}

// noise is how much the expiry of an unchanged session can seem to differ, because it is computed
// from the remaining lifetime.
const noise = time.Second

// copy copies a session, unless the daemon has a newer one.
func (i *Import) copy(ctx context.Context, s Session, c *Counts) error {
	now := image{xxhash.Sum64(s.Data), s.Expires}
	was, again := i.copied[s.ID]
	ttl := time.Until(s.Expires).Milliseconds()
	if again && was.hash == now.hash && now.expires.Sub(was.expires) < noise || ttl < 1 {
		return nil
	}
	if i.DryRun {
		c.Copied++
		return nil
	}
	token := rand.Text()
	opened, err := i.ask(ctx, "session.open", s.ID, wire.Pairs{{Key: "token", Value: token}})
	if isCode(err, wire.Busy) {
		c.Newer++
		return nil
	}
	if err != nil {
		return err
	}
	session, _ := opened.(map[string]any)
	if found, _ := session["found"].(bool); found {
		has, err := i.expiry(ctx, s.ID)
		if err != nil {
			return err
		}
		ours := again && has.Sub(was.expires).Abs() < noise
		if !ours && !s.Expires.After(has) {
			c.Newer++
			_, err := i.ask(ctx, "session.release", s.ID, wire.Pairs{{Key: "token", Value: token}})
			return err
		}
	}
	_, err = i.ask(ctx, "session.commit", s.ID, wire.Pairs{
		{Key: "token", Value: token},
		{Key: "fence", Value: session["fence"]},
		{Key: "data", Value: s.Data},
		{Key: "ttl_ms", Value: ttl},
		{Key: "release", Value: true},
	})
	if isCode(err, wire.TooLarge) {
		c.Large++
		_, err := i.ask(ctx, "session.release", s.ID, wire.Pairs{{Key: "token", Value: token}})
		return err
	}
	if err == nil {
		c.Copied++
		i.copied[s.ID] = now
	}
	return err
}

func isCode(err error, code wire.Code) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Code == code
}

// expiry returns when a session of the daemon expires.
func (i *Import) expiry(ctx context.Context, id string) (time.Time, error) {
	answer, err := i.To.Call(ctx, "server.sessions", wire.Pairs{{Key: "id", Value: id}, {Key: "limit", Value: 10}})
	if err != nil {
		return time.Time{}, err
	}
	list, _ := answer.([]any)
	for _, e := range list {
		row, _ := e.(map[string]any)
		if prefix, _ := row["prefix"].(string); prefix == i.Prefix {
			left, _ := row["ttl_ms"].(int64)
			return time.Now().Add(time.Duration(left) * time.Millisecond), nil
		}
	}
	return time.Time{}, nil // it has just expired
}

// removeEnded ends a session that the last pass did not find, if it is really gone and nobody has
// used it in the daemon since.
func (i *Import) removeEnded(ctx context.Context, id string, c *Counts) error {
	for _, from := range i.From {
		s, err := from.Get(ctx, id)
		if err != nil {
			return err
		}
		if s != nil {
			return i.copy(ctx, *s, c)
		}
	}
	has, err := i.expiry(ctx, id)
	if err != nil {
		return err
	}
	if has.Sub(i.copied[id].expires).Abs() < noise {
		if _, err := i.ask(ctx, "session.destroy", id, nil); err != nil {
			return err
		}
		c.Removed++
	}
	delete(i.copied, id)
	return nil
}

func (i *Import) ask(ctx context.Context, method, id string, params wire.Pairs) (any, error) {
	return i.To.Call(ctx, method, append(wire.Pairs{{Key: "id", Value: id}, {Key: "prefix", Value: i.Prefix}}, params...))
}

// Hold makes PHP's requests for sessions wait until the client closes, and returns how many have
// waited. It is for the last pass.
func (i *Import) Hold(ctx context.Context) (int64, error) {
	answer, err := i.To.Call(ctx, "session.hold", wire.Pairs{{Key: "prefix", Value: i.Prefix}})
	waited, _ := answer.(int64)
	return waited, err
}
