package cli

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// corruptByte inverts the byte at the given offset from the end of a file.
func corruptByte(t *testing.T, path string, fromEnd int) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)-fromEnd] ^= 0xFF
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestJournal_CheckAndRepair(t *testing.T) {
	keyFile := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(keyFile, []byte(strings.Repeat("0f", 32)), 0o600); err != nil {
		t.Fatal(err)
	}
	keys, err := journal.LoadKeys(keyFile)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	segment := filepath.Join(dir, "journal-0000000000000001")
	s := store.New(store.Limits{})
	j := journal.New(journal.Config{Dir: dir, PersistValues: true, Keys: keys, Log: slog.New(slog.DiscardHandler)}, s)
	if err := j.Open(); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"a", "b", "c"} {
		s.Apply(&command.Set{Header: command.Header{Now: 1, Key: []byte(key)}, Value: []byte("value")})
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}

	assertFails(t, exitFailed, "no key file is set", "journal", "check", dir)
	assertFails(t, exitFailed, "no key file is set", "journal", "repair", dir)
	assertOutput := func(code int, want string, args ...string) {
		t.Helper()
		if got, out, errOut := runCLI(append(args, "--key-file", keyFile)...); got != code || !strings.Contains(out+errOut, want) {
			t.Errorf("%v: exit code %d: %s%s; want %d: %s", args, got, out, errOut, code, want)
		}
	}
	assertOutput(exitOK, dir+": 1 files, 3 records, no corruption\n", "journal", "check", dir)
	info, err := os.Stat(segment)
	if err != nil {
		t.Fatal(err)
	}
	corruptByte(t, segment, int(info.Size())/3) // in the second-to-last record
	assertOutput(exitFailed, "to salvage the intact records, run: coatcheck journal repair "+dir, "journal", "check", dir)
	assertOutput(exitFailed, `"ok":false`, "journal", "check", dir, "--json")
	assertOutput(exitOK, `"losses":[{"file":"`+segment, "journal", "repair", dir, "--dry-run", "--json")
	assertOutput(exitOK, "Salvaged 0 sessions, 0 locks and 2 values", "journal", "repair", dir)
	assertOutput(exitOK, "records, no corruption", "journal", "check", dir)
	assertOutput(exitOK, "nothing to repair\n", "journal", "repair", dir)
	assertOutput(exitOK, `{"corrupt":false}`+"\n", "journal", "repair", dir, "--json")
	assertOutput(exitFailed, dir+"/none", "journal", "check", dir+"/none")
}
