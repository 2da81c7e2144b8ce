package migrate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// redisStore implements Store for Redis.
type redisStore struct {
	client *redis.Client
	prefix string
	php    PHP
}

// scanCount is the COUNT hint for SCAN.
const scanCount = 1000

func (r *redisStore) String() string {
	o := r.client.Options()
	return fmt.Sprintf("Redis at %s, database %d, key prefix %q", o.Addr, o.DB, r.prefix)
}

func (r *redisStore) Each(ctx context.Context, skipped Tally, visit func(Session) error) error {
	// A standalone server rejects this command, and SCAN reports any other failure.
	if r.client.ClusterInfo(ctx).Err() == nil {
		return errors.New("the server is part of a Redis Cluster, which is not supported")
	}
	pattern := escapeGlob(r.prefix) + "*"
	for cursor := uint64(0); ; {
		keys, next, err := r.client.Scan(ctx, cursor, pattern, scanCount).Result()
		if err != nil {
			return err
		}
		var ids []string
		for _, key := range keys {
			ids = append(ids, strings.TrimPrefix(key, r.prefix))
		}
		sessions, err := r.readSessions(ctx, ids, skipped)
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
func (r *redisStore) readSessions(ctx context.Context, ids []string, skipped Tally) ([]Session, error) {
	ids, err := r.dropOversized(ctx, ids, skipped)
	if err != nil {
		return nil, err
	}
	ttls := make([]*redis.DurationCmd, len(ids))
	data := make([]*redis.StringCmd, len(ids))
	start := time.Now()
	_, err = r.client.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i, id := range ids {
			ttls[i] = p.PTTL(ctx, r.prefix+id)
			if r.php.isSessionID(id) {
				data[i] = p.Get(ctx, r.prefix+id)
			} else { // usually a cache entry, which may be large
				data[i] = p.GetRange(ctx, r.prefix+id, 0, headSize-1)
			}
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
		if errors.Is(err, redis.Nil) {
			skipped[Expired]++
			continue
		}
		if isNoSession(err) {
			skipped[NotSession]++
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read session: %w", err)
		}
		ttl, err := ttls[i].Result()
		if err != nil {
			return nil, fmt.Errorf("read session TTL: %w", err)
		}
		var expires time.Time
		if ttl != -1 { // the key has a TTL
			expires = start.Add(ttl)
		}
		if s := r.php.decodeItem(id, b, expires, r.php.Format == Laravel, skipped); s != nil {
			found = append(found, *s)
		}
	}
	return found, nil
}

// dropOversized returns ids without the sessions that are too large to be copied.
func (r *redisStore) dropOversized(ctx context.Context, ids []string, skipped Tally) (kept []string, err error) {
	sizes := make([]*redis.IntCmd, len(ids))
	_, err = r.client.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i, id := range ids {
			sizes[i] = p.StrLen(ctx, r.prefix+id)
		}
		return nil
	})
	if err != nil && !isNoSession(err) {
		return nil, fmt.Errorf("read the sizes of sessions: %w", err)
	}
	for i, id := range ids {
		if r.php.isSessionID(id) && sizes[i].Val() > int64(r.php.maxSessionBytes()) {
			skipped[TooLarge]++
		} else {
			kept = append(kept, id)
		}
	}
	return kept, nil
}

// isNoSession reports whether a GET error means that the key is missing or is not a string.
func isNoSession(err error) bool {
	return errors.Is(err, redis.Nil) || redis.HasErrorPrefix(err, "WRONGTYPE")
}

func (r *redisStore) Get(ctx context.Context, id string) (*Session, error) {
	found, err := r.readSessions(ctx, []string{id}, Tally{})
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
	if r.php.Format == Laravel {
		s.Data = serializeString(s.Data)
	}
	return r.client.Set(ctx, r.prefix+s.ID, s.Data, ttl).Err()
}

func (r *redisStore) Delete(ctx context.Context, id string) error {
	return r.client.Del(ctx, r.prefix+id).Err()
}

func (r *redisStore) Close() error { return r.client.Close() }
