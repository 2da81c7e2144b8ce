package migrate

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// redisStore has the sessions of phpredis.
type redisStore struct {
	client   *redis.Client
	prefix   string
	lifetime time.Duration
}

// scanned is how many keys one step of a scan looks at.
const scanned = 1000

func (r *redisStore) Each(ctx context.Context, do func(Session) error) error {
	pattern := escapeGlob(r.prefix) + "*"
	for cursor := uint64(0); ; {
		keys, next, err := r.client.Scan(ctx, cursor, pattern, scanned).Result()
		if err != nil {
			return err
		}
		var ids []string
		for _, key := range keys {
			if id := strings.TrimPrefix(key, r.prefix); isID(id) {
				ids = append(ids, id)
			}
		}
		sessions, err := r.read(ctx, ids)
		if err != nil {
			return err
		}
		for _, s := range sessions {
			if err := do(s); err != nil {
				return err
			}
		}
		if cursor = next; cursor == 0 {
			return nil
		}
	}
}

// escapeGlob makes a pattern that matches text only.
func escapeGlob(text string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(text)
}

// read returns those of the sessions that exist. It asks for the lifetime before the data. If a
// request writes the session in between, the session seems older than it is, and the next pass
// copies it again.
func (r *redisStore) read(ctx context.Context, ids []string) ([]Session, error) {
	lifetimes, data := make([]*redis.DurationCmd, len(ids)), make([]*redis.StringCmd, len(ids))
	asked := time.Now()
	_, err := r.client.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i, id := range ids {
			lifetimes[i], data[i] = p.PTTL(ctx, r.prefix+id), p.Get(ctx, r.prefix+id)
		}
		return nil
	})
	var reply redis.Error // of one key: it is missing, or is not a string
	if err != nil && !errors.As(err, &reply) {
		return nil, err
	}
	var found []Session
	for i, id := range ids {
		b, err := data[i].Bytes()
		if err != nil {
			continue
		}
		left := lifetimes[i].Val()
		if left < 0 {
			left = r.lifetime // it has none
		}
		found = append(found, Session{id, b, asked.Add(left)})
	}
	return found, nil
}

func (r *redisStore) Get(ctx context.Context, id string) (*Session, error) {
	found, err := r.read(ctx, []string{id})
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return &found[0], nil
}

func (r *redisStore) Put(ctx context.Context, s Session) error {
	return r.client.Set(ctx, r.prefix+s.ID, s.Data, time.Until(s.Expires)).Err()
}

func (r *redisStore) Close() error { return r.client.Close() }
