package overload

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// A cluster sends the writes and deletes of a pipeline in one batch, which a full store rejects.
func TestFullStore_PipelineStillReadsAndDeletes(t *testing.T) {
	t.Run("Redis", func(t *testing.T) {
		conn := harness.DialRedis(t, harness.StartRedis(t))
		checkFullPipeline(t, conn, func() { conn.Do("CONFIG", "SET", "maxmemory", "1") })
	})
	t.Run("coatcheck", func(t *testing.T) {
		d := harness.StartDaemon(t, "resp = 'unix:DIR/resp'\nmemory.limit = '256KiB'\n")
		conn := d.Redis()
		checkFullPipeline(t, conn, func() {
			for i, size := range []int{64 << 10, 32 << 10, 16 << 10, 8 << 10, 4 << 10, 2 << 10, 1 << 10} {
				conn.Do("SET", fmt.Sprint("filler", i), string(randomBytes(size)))
			}
			d.AwaitReplication()
		})
	})
}

func checkFullPipeline(t *testing.T, conn *harness.Redis, fillStore func()) {
	conn.Do("MSET", "cart", "old", "form", "old")
	fillStore()
	large := string(randomBytes(3000))
	steps := []struct{ request, wantPrefix string }{
		{request: harness.Command("SET", "cart", large), wantPrefix: "-OOM"},
		{request: harness.Command("EXPIRE", "cart", "600"), wantPrefix: ":1"},
		{request: harness.Command("GET", "cart"), wantPrefix: `"old"`},
		{request: harness.Command("SET", "form", large), wantPrefix: "-OOM"},
		{request: harness.Command("DEL", "form"), wantPrefix: ":1"},
		{request: harness.Command("GET", "form"), wantPrefix: "$null"},
		{request: harness.Command("MSET", "cart", "new", "cart", large), wantPrefix: "-OOM"},
		{request: harness.Command("MGET", "cart", "form"), wantPrefix: `*["old" $null]`},
		{request: harness.Command("DEL", "cart", "form"), wantPrefix: ":1"},
	}
	var pipeline strings.Builder
	for _, step := range steps {
		pipeline.WriteString(step.request)
	}
	conn.Send(pipeline.String())
	for _, step := range steps {
		if got := conn.Reply().String(); !strings.HasPrefix(got, step.wantPrefix) {
			t.Errorf("%.30q: reply = %.100s, want %s", step.request, got, step.wantPrefix)
		}
	}
}
