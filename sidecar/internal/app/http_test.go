package app

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestAdmin_DisconnectsAfterHeaderTimeout(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	startApp(t, cfg)
	conn, err := net.Dial(cfg.Admin.Network, cfg.Admin.Address)
	check.Must(t, err)
	defer conn.Close()

	// Shorter than the idle timeout, so only the header timeout can close the connection.
	check.Must(t, conn.SetDeadline(time.Now().Add(45*time.Second)))
	_, err = io.WriteString(conn, "GET /readyz HTTP/1.1\r\nHost: localhost\r\n")
	check.Must(t, err)
	if response, err := io.ReadAll(conn); err != nil || len(response) > 0 {
		t.Errorf("read = %q, %v; want the connection closed without a response", response, err)
	}
}
