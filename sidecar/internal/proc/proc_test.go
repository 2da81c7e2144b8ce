package proc

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestListListeners_ToleratesUnusualPaths(t *testing.T) {
	if !platform.Native {
		if _, err := ListListeners(os.Getpid()); !errors.Is(err, ErrUnsupported) {
			t.Errorf("ListListeners() = %v, want ErrUnsupported", err)
		}
		return
	}
	listen := func(network, address string) net.Addr {
		l, err := net.Listen(network, address)
		check.Must(t, err)
		t.Cleanup(func() { l.Close() })
		return l.Addr()
	}
	dir := t.TempDir()
	listen("unix", filepath.Join(dir, "a\nb"))
	addresses := []net.Addr{listen("unix", filepath.Join(dir, "a b")), listen("tcp", "127.0.0.1:0")}
	listeners, err := ListListeners(os.Getpid())
	check.Must(t, err)
	for _, want := range addresses {
		if !slices.ContainsFunc(listeners, func(l Listener) bool { return l.Network == want.Network() && l.Address == want.String() }) {
			t.Errorf("%s is not listed", want)
		}
	}
}
