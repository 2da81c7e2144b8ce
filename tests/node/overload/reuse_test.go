package overload

import (
	"encoding/binary"
	"fmt"
	"net"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Buffers are pooled by size, so clients can leave nearly a full quota of them in each pool.
func TestMemory_FollowsTheSizingRuleWithReusedBuffers(t *testing.T) {
	check.Slow(t)
	const limit, bytesPerSize = 16 << 20, 32 << 20
	d := harness.StartDaemon(t, "memory.limit = '16MiB'\n")
	fillCache(t, d, limit, 100_000)
	connections := d.Metric("coatcheck_connections")
	for size := 68 << 10; size < 256<<10; size += 8 << 10 {
		partial := append(binary.BigEndian.AppendUint32(nil, uint32(size)), make([]byte, size-1)...)
		conns := connect(t, d, "s", bytesPerSize/size, func(nc net.Conn) error {
			if err := handshake(nc); err != nil {
				return err
			}
			_, err := nc.Write(partial)
			return err
		})
		for _, nc := range conns {
			nc.Close()
		}
		harness.Eventually(t, harness.Timeout, "the connections are closed", func() (bool, string) {
			open := d.Metric("coatcheck_connections")
			return open <= connections, fmt.Sprint(open)
		})
	}
	checkPeakRSS(t, d, "reused buffers", limit)
}
