package migrate

import (
	"encoding/base64"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

var magentoSession = `n|i:1;cart|s:3000:"` + strings.Repeat("item,", 600) + `";`

// recordedMagentoFields returns what Magento's Redis handler, version 2.1.2, stored for magentoSession
// with each compression_library.
func recordedMagentoFields(t testing.TB) map[string]string {
	decode := func(text string) string {
		b, err := base64.StdEncoding.DecodeString(text)
		check.Must(t, err)
		return string(b)
	}
	return map[string]string{
		"none":   magentoSession,
		"gzip":   ":gz:" + decode("eAHLq8m0MrROTiwqqSm2MjYwMLBSyixJzdUZJUbDYDQdjGaD0aJgtCQcLQlHS8LRknC0JBwtCQd1SahkDQBmr1/N"),
		"snappy": ":sn:" + decode("zRdcbnxpOjE7Y2FydHxzOjMwMDA6Iml0ZW0s"+strings.Repeat("/gUA", 46)+"ygUABCI7"),
		"lz4":    ":l4:" + decode("zQsAAP8JbnxpOjE7Y2FydHxzOjMwMDA6Iml0ZW0sBQD//////////////6hQZW0sIjs="),
	}
}

func TestMagento_DecompressesUpToTheSizeLimit(t *testing.T) {
	client := startRedis(t)
	defer client.Close()
	for library, field := range recordedMagentoFields(t) {
		check.Must(t, client.HSet(t.Context(), "id", "data", field, "lock", 0, "writes", 1).Err())
		check.Must(t, client.Expire(t.Context(), "id", time.Hour).Err())
		store := &redisStore{client: client, php: PHP{Format: Magento, MaxSessionBytes: len(magentoSession)}}
		s, err := store.Get(t.Context(), "id")
		if s == nil || string(s.Data) != magentoSession || time.Until(s.Expires).Round(time.Minute) != time.Hour {
			t.Errorf("%s: Get() = %v, %v; want the session, for an hour", library, s, err)
		}
		store.php.MaxSessionBytes--
		if got := tallyStore(t, store); !maps.Equal(got, Tally{TooLarge: 1}) {
			t.Errorf("%s, one byte above the limit: got\n%s", library, got)
		}
	}
}

func TestMagento_RejectsTruncatedData(t *testing.T) {
	fields := recordedMagentoFields(t)
	delete(fields, "none")
	for library, field := range fields {
		for size := len(":gz:"); size < len(field); size++ {
			if _, err := decompressMagento([]byte(field[:size]), 1<<20); err == nil {
				t.Errorf("%s: accepted %d of %d bytes", library, size, len(field))
			}
		}
	}
}

func TestMagento_ReportsEveryPossibleLoss(t *testing.T) {
	client := startRedis(t)
	defer client.Close()
	for _, tc := range []struct {
		name    string
		command []any
		want    Outcome
	}{
		{name: "empty", command: []any{"HSET", "id", "data", ""}, want: Copied},
		{name: "first request running", command: []any{"HSET", "id", "lock", 1, "pid", "web1|7"}, want: NotSession},
		{name: "string", command: []any{"SET", "id", "n|i:1;"}, want: NotSession},
		{name: "lzf", command: []any{"HSET", "id", "data", ":lz:\x05n|i:1;"}, want: Undecodable},
		{name: "unknown library", command: []any{"HSET", "id", "data", ":zs:n|i:1;"}, want: Undecodable},
		{name: "forged cookie", command: []any{"HSET", "a.b", "data", "n|i:1;"}, want: NotSession},
	} {
		check.Must(t, client.FlushDB(t.Context()).Err())
		check.Must(t, client.Do(t.Context(), tc.command...).Err())
		got := tallyStore(t, &redisStore{client: client, php: PHP{Format: Magento, Lifetime: time.Hour}})
		if want := (Tally{tc.want: 1}); !maps.Equal(got, want) {
			t.Errorf("%s: got\n%swant\n%s", tc.name, got, want)
		}
	}
}

// In every format, a value is either a session within the size limit, or is counted once.
func FuzzDecodeRedisValue(f *testing.F) {
	for _, field := range recordedMagentoFields(f) {
		f.Add([]byte(field))
	}
	f.Add(serializeString([]byte(laravelSession)))
	f.Add([]byte("\x05n|i:1;"))
	f.Fuzz(func(t *testing.T, value []byte) {
		limit := max(len(value), len(magentoSession))
		for format := range keyPrefixes {
			store := &redisStore{php: PHP{Format: format, MaxSessionBytes: limit}}
			outcomes := Tally{}
			if s := store.decodeValue(validID, value, time.Now(), outcomes); s != nil {
				outcomes[Copied]++
				if len(s.Data) > limit {
					t.Errorf("%s: decoded %d bytes, want at most %d", format, len(s.Data), limit)
				}
			}
			if len(outcomes) != 1 {
				t.Errorf("%s: want one outcome, got\n%s", format, outcomes)
			}
		}
	})
}
