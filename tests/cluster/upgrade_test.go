package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// extendedMessages lists, by package, the CBOR structs that gain a field in the next version.
var extendedMessages = map[string][]string{
	"command": {"Header", "Result", "SessionOpen", "SessionOpenResponse", "SessionCommit"},
	"cluster": {
		"packetHeader", "item", "raftMessage", "logEntry", "leadershipNotice", "groupConfig",
		"snapshotRequest", "snapshotChunk", "snapshotMetadata", "wakeRequest", "walRecord",
	},
}

// addedRecordField is the value of the field that store records gain in the next version.
const addedRecordField = "added-record-field"

// addedFieldSource declares the type of the added CBOR fields. It always encodes a value, and logs
// the first use in each struct so that the test can tell that the field was really sent.
const addedFieldSource = `

import (
	"fmt"
	"os"
	"reflect"
	"sync"
)

var addedFieldSeen sync.Map

type addedField[T any] struct{}

func (addedField[T]) MarshalCBOR() ([]byte, error) {
	if _, seen := addedFieldSeen.LoadOrStore(reflect.TypeFor[T](), true); !seen {
		fmt.Fprintf(os.Stderr, "encoded the added field of %v.\n", reflect.TypeFor[T]().Elem())
	}
	return []byte("\x65added"), nil
}

func (*addedField[T]) UnmarshalCBOR([]byte) error { return nil }
`

// sourceOverlay maps the absolute paths of source files to their modified contents.
type sourceOverlay map[string][]byte

// insertAfter inserts code after the first match of pattern in the package in dir.
func (o sourceOverlay) insertAfter(t *testing.T, dir, pattern, code string) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	harness.Must(t, err)
	anchor := regexp.MustCompile(pattern)
	for _, path := range paths {
		source, ok := o[path]
		if !ok {
			source, err = os.ReadFile(path)
			harness.Must(t, err)
		}
		if match := anchor.FindIndex(source); match != nil {
			o[path] = slices.Insert(source, match[1], []byte("\n"+code+"\n")...)
			return
		}
	}
	t.Fatalf("no file in %s matches %s", dir, pattern)
}

// write stores the overlay in the format of go build -overlay and returns its path.
func (o sourceOverlay) write(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	replacements := make(map[string]string)
	for path, source := range o {
		replacement := filepath.Join(dir, fmt.Sprint(len(replacements), ".go"))
		harness.Must(t, os.WriteFile(replacement, source, 0o600))
		replacements[path] = replacement
	}
	manifest, err := json.Marshal(map[string]any{"Replace": replacements})
	harness.Must(t, err)
	path := filepath.Join(dir, "overlay.json")
	harness.Must(t, os.WriteFile(path, manifest, 0o600))
	return path
}

// buildNextVersion builds a daemon that writes fields which the current version does not know.
func buildNextVersion(t *testing.T) string {
	t.Helper()
	internal, err := filepath.Abs("../../sidecar/internal")
	harness.Must(t, err)
	overlay := make(sourceOverlay)
	overlay.insertAfter(t, filepath.Join(internal, "store"), `b = append\(b, byte\(r\.kind\)\)`,
		fmt.Sprintf("b = appendStringField(b, 1000, %q)", addedRecordField))
	for pkg, types := range extendedMessages {
		dir := filepath.Join(internal, pkg)
		overlay[filepath.Join(dir, "added_field.go")] = []byte("package " + pkg + addedFieldSource)
		for _, name := range types {
			overlay.insertAfter(t, dir, `(?m)^type `+name+` struct \{`,
				"Added addedField[*"+name+"] `cbor:\"1000,keyasint\"`")
		}
	}
	binary := filepath.Join(harness.NewDir(t), "coatcheck")
	build := exec.Command("go", "build", "-trimpath", "-overlay", overlay.write(t), "-o", binary,
		"../../sidecar/cmd/coatcheck")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the next version: %v\n%s", err, out)
	}
	return binary
}

// journalContains reports whether any segment or snapshot of the node contains text.
func (h *host) journalContains(text string) bool {
	paths, err := filepath.Glob(filepath.Join(h.data(), "*-0*"))
	harness.Must(h.team.t, err)
	return slices.ContainsFunc(paths, func(path string) bool {
		content, err := os.ReadFile(path) // compaction may have removed it
		return err == nil && bytes.Contains(content, []byte(text))
	})
}

// TestRollingUpgrade_AndRollback upgrades three nodes under load and then rolls them back, waiting
// only for /readyz between steps. Requests on the other nodes must succeed throughout, and no lock
// or session may be lost.
func TestRollingUpgrade_AndRollback(t *testing.T) {
	timed(t)
	next := buildNextVersion(t)
	g := form(t, plan{apart: true, php: true})
	current := g.hosts[0].Program
	sessions := either(10_000, 384<<10)
	g.fill(sessions)
	// A client of the restarting node may hold a session lock until its lease expires.
	c := g.invite(within(lease+2*time.Second, "all hosts", g.sessions(12, g.hosts...))...)

	// Wiping the second node forces a snapshot transfer from one leader of each version. The other
	// two replay a journal that the other version wrote.
	const wipedNode = 1
	for i, h := range g.hosts {
		replaceBinary(c, h, next, i == wipedNode)
		if i == 0 {
			harness.Eventually(t, patience, "an old node persists a new record", func() (bool, string) {
				return g.hosts[2].journalContains(addedRecordField), "not in its journal"
			})
		}
	}
	for i, h := range g.hosts {
		replaceBinary(c, h, current, i == wipedNode)
	}
	c.awaitAll()
	c.judge()

	var logs []byte
	for _, h := range g.hosts {
		h.mustHave(sessions)
		logs = append(logs, h.Log()...)
	}
	for pkg, types := range extendedMessages {
		for _, name := range types {
			if !bytes.Contains(logs, fmt.Appendf(nil, "added field of %s.%s.", pkg, name)) {
				t.Errorf("the next version never encoded a %s.%s", pkg, name)
			}
		}
	}
}

// replaceBinary restarts a node with another binary, and checks that the other nodes keep serving.
func replaceBinary(c *load, h *host, binary string, wipeData bool) {
	g, t := h.team, h.team.t
	client := g.but(h)[0].Dial("s")
	start := c.now()
	locks := takeLocks(client)
	stopProbe := g.probe(g.but(h)...)
	c.endure(fmt.Sprint(h, " changes version"), func() {
		h.leave() // fails the test unless the exit code is 0
		c.awaitAll(h)
		mustHold(t, client, locks)
		if wipeData {
			harness.Must(t, os.RemoveAll(h.data()))
		}
		h.Program = binary
		h.start()
		h.awaitReady()
	})
	latency := stopProbe()
	t.Logf("%s: maximum write latency on the other nodes: %v", h, latency.Round(ms))
	if limit := either(standstill, 2*time.Second); latency > limit {
		t.Errorf("write latency exceeds %v", limit)
	}
	if !wipeData {
		c.mustServe(start, h)
	}
	mustHold(t, client, locks)
	for _, name := range locks {
		if client.Ask("lock.release", "name", name, "token", "mine") != true {
			t.Errorf("the holder could not release lock %s", name)
		}
	}
}
