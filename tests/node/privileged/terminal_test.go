package privileged

import (
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// runOnTerminal returns what a command shows on a terminal.
func (h *host) runOnTerminal(args ...string) string {
	h.t.Helper()
	master, path := harness.OpenPTY(h.t)
	terminal, err := os.OpenFile(path, os.O_RDWR|unix.O_NOCTTY, 0)
	harness.Must(h.t, err)
	cmd := h.command(args...)
	cmd.Stdout = terminal
	cmd.Stderr = terminal
	harness.Must(h.t, cmd.Start())
	harness.Must(h.t, terminal.Close())
	output, _ := io.ReadAll(master) // fails with EIO once the command has exited
	_ = cmd.Wait()                  // only the output matters
	return string(output)
}

func TestRoot_PrintsNoControlCharacters(t *testing.T) {
	h := newHost(t)
	const payload = "evil\x1b]0;title\x07\u009b2J"
	h.startAttack(h.site+"/locked", `coatcheck kv set "$1" value; coatcheck kv set key "$1"
		exec coatcheck lock run "$1" -- sh -c 'touch locked; exec sleep 600'`, payload)
	for _, line := range []string{"kv scan", "kv scan --json", "kv get key", "kv get --json key", "locks", "locks --json", "top --json"} {
		output := h.runOnTerminal(strings.Fields(line)...)
		if !strings.Contains(output, "evil") || strings.ContainsAny(output, "\x1b\x07\u009b") {
			t.Errorf("%s: %.300q", line, output)
		}
	}
	if output := h.runOnTerminal("backup", "-"); !strings.Contains(output, "is a terminal") {
		t.Errorf("backup: %.100q", output)
	}
	h.expect(0, payload, "kv", "get", "key") // a pipe gets the exact value
}

func TestCompletion_OffersNoShellSyntax(t *testing.T) {
	h := newHost(t)
	h.attack(`for key; do coatcheck kv set -- "$key" value; done`, "user:42", "evil$(id)", "evil`id`", "evil;id", "--socket=evil")
	if r := h.expect(0, "user:42", "__complete", "kv", "get", ""); strings.Contains(r.output, "evil") {
		t.Errorf("got %q", r.output)
	}
}
