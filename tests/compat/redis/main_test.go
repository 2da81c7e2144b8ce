package redis

import (
	"os"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// client is a client of the endpoint or of a redis-server.
type client struct{ *harness.Redis }

func dial(t *testing.T, socket string) *client { return &client{harness.DialRedis(t, socket)} }

// endpoint is a daemon that serves the Redis protocol.
type endpoint struct {
	*harness.Daemon
	resp string // path of the Redis socket
}

// startEndpoint starts a daemon with additional lines in its configuration file.
func startEndpoint(t *testing.T, settings ...string) *endpoint {
	t.Helper()
	d := harness.StartDaemon(t, "resp = 'unix:DIR/resp.sock'\n"+strings.Join(settings, "\n"))
	return &endpoint{Daemon: d, resp: d.Path("resp.sock")}
}
