package transport

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestNodeID_Persists(t *testing.T) {
	d := stateDir(t.TempDir())
	first, err := d.loadNodeID()
	if err != nil || first&0xff != 0 {
		t.Fatalf("loadNodeID() = %x, %v; want a zero low byte", first, err)
	}
	if second, err := d.loadNodeID(); err != nil || second != first {
		t.Errorf("second loadNodeID() = %x, %v; want the same ID", second, err)
	}
	var diskless stateDir
	a, _ := diskless.loadNodeID()
	b, _ := diskless.loadNodeID()
	if a == b {
		t.Error("node ID was reused without a data directory")
	}
}

// legacyBook is an address book written under peer protocol version 3.
const legacyBook = `{"cluster":"test","members":[
{"id":"0000000000000100","boot":"0123456789abcdef","name":"web1","addr":"127.0.0.1:1","gossip":"127.0.0.1:2","version":7},
{"id":"0000000000000200","boot":"0123456789abcdef","name":"web2","addr":"127.0.0.2:1","gossip":"127.0.0.2:2","version":7}],
"gone":[{"id":"0000000000000300","boot":"0123456789abcdef","left":true}]}`

func TestAddressBook_Persists(t *testing.T) {
	cfg, _ := testConfig(t, 1)
	setNodeID(t, &cfg, 0x100)
	d := stateDir(cfg.Dir)
	if err := d.write(membersFile, []byte(legacyBook)); err != nil {
		t.Fatal(err)
	}
	startNode(t, cfg).Close()
	c := startNode(t, cfg)
	if nodes := c.Members(); len(nodes) != 2 || nodes[1].Name != "web2" || nodes[1].Alive {
		t.Errorf("unexpected members: %+v", nodes)
	}
	c.Drop(0x200)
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
		"bit flip":        func(b []byte) []byte { b[len(b)/2+len(b)/4] ^= 1; return b },
		"truncated":       func(b []byte) []byte { return b[:len(b)-2] },
		"empty":           func([]byte) []byte { return nil },
		"unknown version": func(b []byte) []byte { return []byte(strings.Replace(string(b), " 1 ", " 2 ", 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			d := stateDir(t.TempDir())
			if _, err := d.loadNodeID(); err != nil {
				t.Fatal(err)
			}
			cfg, _ := testConfig(t, 1)
			cfg.Dir = string(d)
			newCluster(cfg).saveBook(nil)
			for _, file := range []string{nodeFile.name, membersFile.name} {
				b, err := os.ReadFile(d.path(file))
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(d.path(file), corrupt(b), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			_, nodeErr := d.loadNodeID()
			_, membersErr := d.loadBook("shop")
			for file, err := range map[string]error{nodeFile.name: nodeErr, membersFile.name: membersErr} {
				if err == nil || !strings.Contains(err.Error(), d.path(file)+" is corrupt") || !strings.Contains(err.Error(), "delete it") {
					t.Errorf("%s: %v", file, err)
				}
			}
		})
	}
}

func FuzzMembersFile(f *testing.F) {
	f.Add([]byte(legacyBook))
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
