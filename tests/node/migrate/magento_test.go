package migrate

import (
	"fmt"
	"maps"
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
	ini := append(d.SessionIni(), strings.Split(strings.Split(preview.Log(), "\n\n")[1], "\n")...)
	s := &site{url: harness.StartPool(t, harness.NewDir(t), harness.PoolConfig{Ini: ini, Workers: 1}).Web.URL}
	importer := startCLI(t, d, "import", "--format", "magento", address)
	harness.Eventually(t, harness.Timeout, "the first pass has ended", func() (bool, string) {
		return strings.Contains(importer.Log(), "Waiting for the first request"), importer.Log()
	})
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
	requireSuccess(t, importer, "1 removed")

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
