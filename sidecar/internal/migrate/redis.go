package migrate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// redisStore implements Store for phpredis.
type redisStore struct {
	client   *redis.Client
	prefix   string
	lifetime time.Duration
}

// scanCount is the COUNT hint for SCAN.
const scanCount = 1000

func (r *redisStore) Each(ctx context.Context, visit func(Session) error) error {
	pattern := escapeGlob(r.prefix) + "*"
	for cursor := uint64(0); ; {
		keys, next, err := r.client.Scan(ctx, cursor, pattern, scanCount).Result()
		if err != nil {
			return err
		}
		var ids []string
		for _, key := range keys {
			if id := strings.TrimPrefix(key, r.prefix); isSessionID(id) {
				ids = append(ids, id)
			}
		}
		sessions, err := r.readSessions(ctx, ids)
		if err != nil {
			return err
		}
		for _, s := range sessions {
			if err := visit(s); err != nil {
				return err
			}
		}
		if next == 0 {
			return nil
		}
		cursor = next
	}
}

// escapeGlob quotes the glob metacharacters in text.
func escapeGlob(text string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(text)
}

// readSessions fetches the given sessions, omitting missing ones. PTTL must precede GET: a
// concurrent write then makes the session appear older than it is, and the next pass copies it
// again.
func (r *redisStore) readSessions(ctx context.Context, ids []string) ([]Session, error) {
	ttls := make([]*redis.DurationCmd, len(ids))
	data := make([]*redis.StringCmd, len(ids))
	start := time.Now()
	_, err := r.client.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i, id := range ids {
			ttls[i] = p.PTTL(ctx, r.prefix+id)
			data[i] = p.Get(ctx, r.prefix+id)
		}
		return nil
	})
	// Pipelined returns only the first error, so each reply is checked again below.
	if err != nil && !isNoSession(err) {
		return nil, fmt.Errorf("read sessions: %w", err)
	}
	var found []Session
	for i, id := range ids {
		b, err := data[i].Bytes()
		if isNoSession(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read session: %w", err)
		}
		ttl, err := ttls[i].Result()
		if err != nil {
			return nil, fmt.Errorf("read session TTL: %w", err)
		}
		if ttl < 0 {
			ttl = r.lifetime // the key has no TTL
		}
		found = append(found, Session{id, b, start.Add(ttl)})
	}
	return found, nil
}

// isNoSession reports whether a GET error means that the key is missing or is not a string.
func isNoSession(err error) bool {
	return errors.Is(err, redis.Nil) || redis.HasErrorPrefix(err, "WRONGTYPE")
}

func (r *redisStore) Get(ctx context.Context, id string) (*Session, error) {
	found, err := r.readSessions(ctx, []string{id})
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return &found[0], nil
}

func (r *redisStore) Put(ctx context.Context, s Session) error {
	ttl := time.Until(s.Expires)
	if ttl < time.Millisecond {
		return nil // expired; Set would store it without expiry
	}
	return r.client.Set(ctx, r.prefix+s.ID, s.Data, ttl).Err()
}

func (r *redisStore) Close() error { return r.client.Close() }
