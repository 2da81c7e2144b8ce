package native

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// The bounds of a handshakeLog.
const (
	maxLoggedClients = 1024
	maxLoggedText    = 32 // bytes of a version or a SAPI
)

// handshakeLog remembers the latest handshake of each user's PHP clients. A client can replace only
// the entries of its own UID.
type handshakeLog struct {
	mu     sync.Mutex
	latest map[clientKey]status.Client
}

// clientKey separates the CLI, which loads a new extension before php-fpm is reloaded.
type clientKey struct {
	uid     int
	product string
	isCLI   bool
}

func (l *handshakeLog) record(tenant string, uid int, req wire.HelloRequest) {
	name, version, _ := bytes.Cut(req.Client, []byte("/"))
	if string(name) != status.ProductExtension && string(name) != status.ProductComposer {
		return
	}
	truncate := func(text []byte) string { return string(text[:min(len(text), maxLoggedText)]) }
	client := status.Client{Tenant: tenant, UID: uid, Product: string(name), Version: truncate(version), SAPI: truncate(req.SAPI)}
	key := clientKey{uid: uid, product: client.Product, isCLI: client.SAPI == "cli"}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.latest == nil {
		l.latest = make(map[clientKey]status.Client)
	}
	if _, isKnown := l.latest[key]; isKnown || len(l.latest) < maxLoggedClients {
		l.latest[key] = client
	}
}

// Clients returns the PHP clients that have connected since startup, in no particular order.
func (s *Server) Clients() []status.Client {
	s.handshakes.mu.Lock()
	defer s.handshakes.mu.Unlock()
	return slices.Collect(maps.Values(s.handshakes.latest))
}
