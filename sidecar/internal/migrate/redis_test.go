package migrate

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestReadSessions_DistinguishesErrorsFromMissingKeys(t *testing.T) {
	ctx := t.Context()
	client := startRedis(t)
	defer client.Close()
	store := &redisStore{client: client}
	check.Must(t, client.Set(ctx, "session", "data", time.Hour).Err())
	check.Must(t, client.LPush(ctx, "list", "item").Err())
	ids := []string{"missing", "list", "session"}

	var found []Session
	collect := func(s Session) error {
		found = append(found, s)
		return nil
	}
	err := store.readSessions(ctx, ids, Tally{}, collect)
	if err != nil || len(found) != 1 || found[0].ID != "session" {
		t.Fatalf("readSessions() = %v, %v; want only the session", found, err)
	}

	for _, rules := range [][]any{{"-get"}, {"-pttl"}, {"resetkeys", "~missing", "~list"}} {
		setUser := append([]any{"ACL", "SETUSER", "default", "+@all"}, rules...)
		check.Must(t, client.Do(ctx, setUser...).Err())
		if err := store.readSessions(ctx, ids, Tally{}, collect); err == nil || !strings.Contains(err.Error(), "NOPERM") {
			t.Errorf("ACL %v: got %v, want NOPERM", rules, err)
		}
	}
}

func TestRedisPut_SkipsExpiredSession(t *testing.T) {
	ctx := t.Context()
	client := startRedis(t)
	defer client.Close()
	store := &redisStore{client: client}
	check.Must(t, store.Put(ctx, Session{ID: "expired", Data: []byte("data"), Expires: time.Now().Add(-time.Second)}))
	check.Must(t, store.Put(ctx, Session{ID: "live", Data: []byte("data"), Expires: time.Now().Add(time.Hour)}))

	if n, err := client.Exists(ctx, "expired").Result(); err != nil || n != 0 {
		t.Errorf("EXISTS expired = %d, %v; want 0", n, err)
	}
	if ttl, err := client.PTTL(ctx, "live").Result(); err != nil || ttl < 59*time.Minute || ttl > time.Hour {
		t.Errorf("PTTL live = %v, %v; want about 1h", ttl, err)
	}
}

// startRedis returns a client of a new Redis server.
func startRedis(t *testing.T) *redis.Client {
	program := check.RequireProgram(t, "redis-server")
	dir := t.TempDir()
	check.StartServer(t, program, "--port", "0", "--save", "", "--dir", dir, "--unixsocket", dir+"/s", "--databases", "65536")
	check.Eventually(t, "Redis accepts connections", func() bool {
		conn, err := net.Dial("unix", dir+"/s")
		return err == nil && conn.Close() == nil
	})
	return redis.NewClient(&redis.Options{Network: "unix", Addr: dir + "/s"})
}
