package resp

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/tests/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// client is a client of the endpoint or of a redis-server.
type client struct{ *harness.Redis }

func dial(t *testing.T, socket string) *client { return &client{harness.DialRedis(t, socket)} }

// endpoint is a daemon that serves the Redis protocol.
type endpoint struct {
	dir  string
	resp string // the endpoint's socket
	log  *harness.Buffer
}

// startEndpoint starts a daemon in this process.
func startEndpoint(t *testing.T, change ...func(*config.Config)) *endpoint {
	t.Helper()
	dir := t.TempDir()
	e := &endpoint{dir: dir, resp: filepath.Join(dir, "resp.sock"), log: new(harness.Buffer)}
	cfg := config.Default()
	cfg.Socket = filepath.Join(dir, "coatcheck.sock")
	cfg.RESP = config.Addr{Network: "unix", Address: e.resp}
	for _, f := range change {
		f(&cfg)
	}
	a, err := app.Start(cfg, "test", slog.New(slog.NewTextHandler(e.log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		a.Stop()
		if t.Failed() {
			t.Log(e.log.String())
		}
	})
	return e
}
