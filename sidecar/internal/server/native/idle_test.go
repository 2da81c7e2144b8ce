package native

import (
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A single slice into the last request would pin its whole buffer, outside of any quota.
func TestIdleConnection_DoesNotRetainLastRequest(t *testing.T) {
	const (
		connections = 12
		requestSize = 1 << 20
		maxGrowth   = 2 * requestSize
	)
	value := make([]byte, requestSize)
	keys := slices.Repeat([]string{strings.Repeat("k", requestSize/wire.MaxKeys)}, wire.MaxKeys)
	request := func(method string, params ...any) []byte {
		return wire.AppendRequest(nil, 2, method, wire.Fields(params...))
	}
	for name, requests := range map[string][][]byte{
		"set":                 {request("kv.set", "key", "k", "value", value)},
		"conditional delete":  {request("kv.del_if_eq", "key", "k", "value", value)},
		"conditional set":     {request("kv.set", "key", "k", "value", "v", "ifeq", value)},
		"invalid request":     {request("kv.set", "key", "k", "value", value, "nx", true, "xx", true)},
		"unknown method":      {request("kv.unknown", "value", value)},
		"session commit":      {request("session.commit", "id", "s", "data", value, "ttl_ms", 600_000)},
		"many keys":           {request("kv.exists", "keys", keys)},
		"few keys after many": {request("kv.exists", "keys", keys), request("kv.exists", "keys", keys[:1])},
		"ping after set":      {request("kv.set", "key", "k", "value", value), request("server.ping")},
	} {
		t.Run(name, func(t *testing.T) {
			srv := startServer(t, func(c *Config, _ *locks.Config) { c.MaxFrame = wire.DefaultMaxFrame })
			roundTrip := func(conn *rawConn) {
				conn.send(slices.Concat(requests...))
				for range requests {
					if id, _, err := conn.readResponse(); id != 2 {
						t.Fatalf("got response %d, want 2; error: %v", id, err)
					}
				}
			}
			// The baseline must include the stored value and the store's compressors, which are
			// allocated lazily, up to one per processor.
			warmup := srv.dialWithHello()
			for range runtime.GOMAXPROCS(0) {
				roundTrip(warmup)
			}
			baseline := check.HeapBytes()
			for range connections {
				roundTrip(srv.dialWithHello())
			}
			check.Eventually(t, "idle connections have released their requests", func() bool {
				return check.HeapBytes()-baseline < maxGrowth
			})
		})
	}
}
