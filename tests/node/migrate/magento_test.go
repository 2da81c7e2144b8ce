package migrate

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// The hashes and their TTLs are those that Magento's Redis handler leaves during and after a request.
func TestImportExport_LiveMagentoMigration(t *testing.T) {
	const running, browsing, killed, loggedOut, firstVisit = 0, 1, 2, 3, 4
	ctx := t.Context()
	source, address := startRedis(t)
	address = strings.TrimSuffix(address, "&prefix=SHOP:")
	key := func(i int) string { return "sess_" + sessionID(i) }
	beginRequest := func(i int) {
		harness.Must(t, source.HSet(ctx, key(i), "lock", 1, "pid", "web1|7", "req", "GET shop.example/").Err())
		harness.Must(t, source.Expire(ctx, key(i), 6*time.Hour).Err())
	}
	endRequest := func(i, counter int) {
		harness.Must(t, source.HSet(ctx, key(i), "lock", 0, "data", fmt.Sprintf("n|i:%d;", counter), "writes", 5).Err())
		harness.Must(t, source.Expire(ctx, key(i), time.Hour).Err())
	}
	for i := range firstVisit {
		endRequest(i, 1)
		beginRequest(i)
	}
	beginRequest(firstVisit)

	d := harness.StartDaemon(t, "data = 'DIR/data'\n"+harness.SocketGroupSetting())
	preview := startCLI(t, d, "import", "--format", "magento", "--dry-run", address)
	requireSuccess(t, preview, "  4 to copy\n  1 skipped: not a session")
	requireSuccess(t, preview, "coatcheck.lock_wait = 600\n")
	ini := append(d.SessionIni(), strings.Split(strings.Split(preview.Log(), "\n\n")[1], "\n")...)
	s := &site{url: harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Ini: ini, Workers: 1}).Web.URL}
	importer := startCLI(t, d, "import", "--format", "magento", address)
	importer.AwaitOutput(t, "Waiting for the first request")
	endRequest(running, 7)
	endRequest(browsing, 1)
	endRequest(firstVisit, 3)
	harness.Must(t, source.Del(ctx, key(loggedOut)).Err())
	beginRequest(loggedOut)
	for i, want := range map[int]int{running: 8, killed: 2, firstVisit: 4} {
		if n, err := s.increment(sessionID(i)); n != want {
			t.Errorf("session %d: counter = %d, want %d: %v", i, n, want, err)
		}
	}
	requireSuccess(t, importer, "PHP has switched")
	if isStored(d, sessionID(loggedOut)) {
		t.Error("the session that was logged out in Redis was not removed")
	}

	requireSuccess(t, startCLI(t, d, "export", "--format", "magento", address), "4 copied")
	for i, counter := range map[int]int{running: 8, browsing: 1, killed: 2, firstVisit: 4} {
		fields, err := source.HGetAll(ctx, key(i)).Result()
		harness.Must(t, err)
		fields["data"], _, _ = strings.Cut(fields["data"], ";")
		if want := map[string]string{"data": fmt.Sprint("n|i:", counter), "writes": "2"}; !maps.Equal(fields, want) {
			t.Errorf("session %d: exported %v, want %v", i, fields, want)
		}
		if ttl := source.TTL(ctx, key(i)).Val(); ttl.Round(10*time.Minute) != time.Hour {
			t.Errorf("session %d: exported TTL = %v, want an hour", i, ttl)
		}
	}
}

// recordedHash is a session that Magento 2.4.6 stored in Redis.
type recordedHash struct {
	Key        string            `json:"key"`
	TTLSeconds int               `json:"ttl"`
	Fields     map[string][]byte `json:"fields"`
}

func readRecordedHash(t *testing.T, name string) recordedHash {
	t.Helper()
	text, err := os.ReadFile("testdata/magento/" + name + ".json")
	harness.Must(t, err)
	var hash recordedHash
	harness.Must(t, json.Unmarshal(text, &hash))
	return hash
}

func TestImportExport_RecordedMagentoSessions(t *testing.T) {
	for name, uncompressed := range map[string]string{
		"customer-gzip": "customer-none",
		"customer-none": "customer-none",
		"first-visit":   "first-visit",
	} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			source, address := startRedis(t)
			address = strings.TrimSuffix(address, "&prefix=SHOP:")
			d := harness.StartDaemon(t, "data = 'DIR/data'\n"+harness.SocketGroupSetting())
			hash := readRecordedHash(t, name)
			for field, value := range hash.Fields {
				harness.Must(t, source.HSet(ctx, hash.Key, field, value).Err())
			}
			ttl := time.Duration(hash.TTLSeconds) * time.Second
			harness.Must(t, source.Expire(ctx, hash.Key, ttl).Err())

			requireSuccess(t, startCLI(t, d, "import", "--format", "magento", "--once", address), "1 copied")
			harness.Must(t, source.FlushDB(ctx).Err())
			requireSuccess(t, startCLI(t, d, "export", "--format", "magento", address), "1 copied")

			want := string(readRecordedHash(t, uncompressed).Fields["data"])
			if got := source.HGet(ctx, hash.Key, "data").Val(); got != want {
				t.Errorf("exported %q, want %q", got, want)
			}
			if got := source.TTL(ctx, hash.Key).Val(); (got - ttl).Abs() > time.Minute {
				t.Errorf("exported TTL = %v, want %v", got, ttl)
			}
		})
	}
}
