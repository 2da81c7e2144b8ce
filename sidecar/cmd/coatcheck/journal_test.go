package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// spoil changes the byte at an offset from the end.
func spoil(t *testing.T, path string, fromEnd int) {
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

func TestJournalCheckTellsWhereDamageIsAndRepairKeepsWhatIsBefore(t *testing.T) {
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
	j := journal.New(journal.Config{Dir: dir, Values: true, Keys: keys, Log: slog.New(slog.DiscardHandler)}, s)
	if err := j.Open(); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"a", "b", "c"} {
		s.Apply(&store.Command{Op: store.OpSet, Now: 1, Key: []byte(key), Value: []byte("value")})
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}

	wants(t, exitFailed, "no key file is set", "journal", "check", dir)
	wants(t, exitFailed, "no key file is set", "journal", "repair", dir)
	prints := func(code int, want string, args ...string) {
		t.Helper()
		if got, out, errOut := command(append(args, "--key-file", keyFile)...); got != code || !strings.Contains(out+errOut, want) {
			t.Errorf("%v: exit code %d: %s%s; want %d: %s", args, got, out, errOut, code, want)
		}
	}
	prints(exitOK, dir+": 1 files, 3 records, no damage\n", "journal", "check", dir)
	info, err := os.Stat(segment)
	if err != nil {
		t.Fatal(err)
	}
	spoil(t, segment, int(info.Size())/3) // in the last but one record
	prints(exitFailed, "to keep only those, run: coatcheck journal repair "+dir, "journal", "check", dir)
	prints(exitFailed, `"ok":false`, "journal", "check", dir, "--json")
	prints(exitOK, segment+" was cut to its first", "journal", "repair", dir)
	prints(exitOK, "records, no damage", "journal", "check", dir)
	prints(exitOK, "there is nothing to repair\n", "journal", "repair", dir)
	prints(exitOK, `{"did":[]}`+"\n", "journal", "repair", dir, "--json")
	prints(exitFailed, dir+"/none", "journal", "check", dir+"/none")
}
