package transport

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestStart_DataDirectoryPinsName(t *testing.T) {
	cfg, _ := testConfig(t, 1)
	cfg.Dir = t.TempDir()
	startNode(t, cfg).Close()
	startNode(t, cfg).Close()
	cfg.Name = "web2"
	if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), `belongs to server "web1", but this server is named "web2"`) {
		t.Errorf("got %v, want a name mismatch", err)
	}
}

func TestAddressBook_RetriesFailedWrite(t *testing.T) {
	t.Parallel()
	cfg, logs := testConfig(t, 1)
	cfg.Dir = filepath.Join(t.TempDir(), "late")
	c := newCluster(cfg)
	c.book[goldenAddress.ID] = goldenAddress
	t.Cleanup(c.running.Wait)
	c.running.Go(func() { c.saveLoop(t.Context(), c.book) })
	eventually(t, "the write to fail", func() bool { return logs.hasLine("failed to save") }, logs.String)
	if err := os.Mkdir(cfg.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the retry", func() bool {
		book, _ := stateDir(cfg.Dir).loadBook(cfg.ID)
		return len(book) == 1
	}, logs.String)
}

var testBook = mustMarshal(persistedBook{"test", []Address{goldenAddress}})

func TestAddressBook_Persists(t *testing.T) {
	cfg, _ := testConfig(t, 2)
	cfg.Dir = t.TempDir()
	d := stateDir(cfg.Dir)
	offline := goldenAddress
	offline.Addr, offline.Gossip = "127.0.0.1:1", "127.0.0.1:2"
	if err := d.saveBook(cfg.ID, map[uint64]Address{offline.ID: offline}); err != nil {
		t.Fatal(err)
	}
	startNode(t, cfg).Close()
	c := startNode(t, cfg)
	if m, _ := findMember(c, offline.ID); len(c.Members()) != 2 || m != (Member{Address: offline}) {
		t.Errorf("unexpected members: %+v", c.Members())
	}
	c.Drop(offline.ID)
	c.Close()
	if book, err := d.loadBook("test"); err != nil || len(book) > 0 {
		t.Errorf("after Drop: %v, %v", book, err)
	}
	if _, err := d.loadBook("blog"); err == nil || !strings.Contains(err.Error(), `belongs to cluster "test"`) {
		t.Errorf("got %v, want a cluster ID mismatch", err)
	}
	if left, err := filepath.Glob(filepath.Join(cfg.Dir, ".cluster-*")); err != nil || len(left) > 0 {
		t.Errorf("leftover temporary files: %v, %v", left, err)
	}
}

func TestStateDir_CorruptionErrorHasPathAndRemedy(t *testing.T) {
	for name, corrupt := range map[string]func([]byte) []byte{
		"bit flip":   func(b []byte) []byte { b[len(b)/2+len(b)/4] ^= 1; return b },
		"truncated":  func(b []byte) []byte { return b[:len(b)-2] },
		"empty":      func([]byte) []byte { return nil },
		"bad header": func(b []byte) []byte { return []byte(strings.Replace(string(b), " 1 ", " ? ", 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			d := stateDir(t.TempDir())
			if err := errors.Join(d.pinName("web1"), d.saveBook("test", nil)); err != nil {
				t.Fatal(err)
			}
			for _, file := range []string{nodeFile.name, membersFile.name} {
				b, err := os.ReadFile(d.path(file))
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(d.path(file), corrupt(b), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			nodeErr := d.pinName("web1")
			_, membersErr := d.loadBook("shop")
			for file, err := range map[string]error{nodeFile.name: nodeErr, membersFile.name: membersErr} {
				if err == nil || !strings.Contains(err.Error(), d.path(file)+" is corrupt") || !strings.Contains(err.Error(), "delete it") {
					t.Errorf("%s: %v", file, err)
				}
			}
		})
	}
}

func TestStateDir_RefusesNewerVersion(t *testing.T) {
	d := stateDir(t.TempDir())
	if err := os.WriteFile(d.path(nodeFile.name), []byte("coatcheck node 2 anything\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := d.pinName("web1"); err == nil || !strings.Contains(err.Error(), "a newer release") {
		t.Errorf("error = %v", err)
	}
}

func FuzzMembersFile(f *testing.F) {
	f.Add(testBook)
	d := stateDir(f.TempDir())
	f.Fuzz(func(t *testing.T, b []byte) {
		file := append([]byte(membersFile.header+checksum(b)+"\n"), b...)
		if err := os.WriteFile(d.path(membersFile.name), file, 0o600); err != nil {
			t.Fatal(err)
		}
		book, _ := d.loadBook("test")
		for id, a := range book {
			if err := a.parse(); err != nil || a.ID != id {
				t.Fatalf("%s decoded to invalid address %+v: %v", b, a, err)
			}
		}
	})
}
