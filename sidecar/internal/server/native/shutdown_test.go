package native

import (
	"net"
	"runtime"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A client cannot tell that its request was still in the listen backlog, so it could not retry a write.
func TestClose_ServesConnectionsInBacklog(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux can shut down a listener")
	}
	first := startServer(t, nil)
	cfg := first.s.cfg
	cfg.Path += "2"
	s, err := Listen(cfg, first.locker)
	check.Must(t, err)
	s.net.DrainTimeout = testTimeout
	s.Ready()
	srv := &testServer{t: t, s: s, path: cfg.Path}
	var conns []*rawConn
	for range 20 {
		r := srv.dialRaw()
		r.send(hello(1), wire.AppendRequest(nil, 2, "kv.incr_by", p("key", "k")))
		conns = append(conns, r)
	}

	// The shutdown begins while the first connection is being accepted.
	closed := make(chan struct{})
	beginShutdown := sync.OnceFunc(func() {
		go func() {
			defer close(closed)
			s.Close()
		}()
		check.Eventually(t, "new connections are refused", func() bool {
			nc, err := net.Dial("unix", cfg.Path)
			if err == nil {
				nc.Close()
			}
			return err != nil
		})
	})
	check.Must(t, s.net.Serve(func(nc net.Conn) {
		beginShutdown()
		s.accept(nc)
	}))
	<-closed
	for _, r := range conns {
		r.expect(1, 2)
	}
}
