package cluster

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// incompressible returns size random bytes.
func incompressible(size int) string {
	b := make([]byte, size)
	rand.Read(b)
	return string(b)
}

func TestLargeCommand_DoesNotBlockItsGroup(t *testing.T) {
	const fieldBytes = 512 << 10
	cl := startCluster(t, config{settings: "[limits]\nmax_frame = '1MiB'\n[redis]\nmax_reply = '1MiB'\n"})
	key := keyOfGroup(0)
	r := harness.DialRedis(t, cl.leaderOf(key).Path("resp"))
	grow := func(from, to int) {
		for field := from; field < to; field++ {
			wantReply(t, r.DoString("HSET", key, fmt.Sprint(field), incompressible(fieldBytes)), ":1")
		}
	}
	grow(0, 4)
	renamed := keyOfGroup(0)
	wantReply(t, r.DoString("RENAME", key, renamed), "+OK")
	key = renamed
	grow(4, 30)
	if got := r.DoString("RENAME", key, keyOfGroup(0)); !strings.Contains(got, "limits.max_frame") {
		t.Errorf("RENAME of a huge hash = %s, want an error that names the limit", got)
	}
	wantReply(t, r.DoString("HLEN", key), ":30")
	wantReply(t, r.DoString("DEL", key), ":1")
}
