package transport

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTheNodeIDIsKept(t *testing.T) {
	d := disk(t.TempDir())
	first, err := d.loadNode()
	if err != nil || first&0xff != 0 {
		t.Fatalf("%x, %v", first, err)
	}
	if again, err := d.loadNode(); err != nil || again != first {
		t.Errorf("then %x, %v", again, err)
	}
	var none disk
	a, _ := none.loadNode()
	b, _ := none.loadNode()
	if a == b {
		t.Error("two starts without a directory have one id")
	}
}

// olderBook is a file that daemons with the peer protocol 3 wrote.
const olderBook = `{"cluster":"test","members":[
{"id":"0000000000000100","boot":"0123456789abcdef","name":"web1","addr":"127.0.0.1:1","gossip":"127.0.0.1:2","version":7},
{"id":"0000000000000200","boot":"0123456789abcdef","name":"web2","addr":"127.0.0.2:1","gossip":"127.0.0.2:2","version":7}],
"gone":[{"id":"0000000000000300","boot":"0123456789abcdef","left":true}]}`

func TestTheAddressBookIsKept(t *testing.T) {
	cfg, _ := testConfig(t, 1)
	withID(t, &cfg, 0x100)
	d := disk(cfg.Dir)
	if err := d.write(membersFile, []byte(olderBook)); err != nil {
		t.Fatal(err)
	}
	begin(t, cfg).Close()
	c := begin(t, cfg)
	if all := c.Hosts(); len(all) != 2 || all[1].Name != "web2" || all[1].Alive {
		t.Errorf("the hosts are %+v", all)
	}
	c.Drop(0x200)
	c.Close()
	if book, err := d.loadBook("test"); err != nil || len(book) > 0 {
		t.Errorf("after Drop: %v, %v", book, err)
	}
	if _, err := d.loadBook("blog"); err == nil || !strings.Contains(err.Error(), `belongs to cluster "test"`) {
		t.Errorf("another cluster: %v", err)
	}
	if left, err := filepath.Glob(filepath.Join(cfg.Dir, ".cluster-*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestDamagedFilesSayWhichAndWhatToDo(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"a bit":        func(b []byte) []byte { b[len(b)/2+len(b)/4] ^= 1; return b },
		"the end":      func(b []byte) []byte { return b[:len(b)-2] },
		"emptied":      func([]byte) []byte { return nil },
		"a new format": func(b []byte) []byte { return []byte(strings.Replace(string(b), " 1 ", " 2 ", 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			d := disk(t.TempDir())
			if _, err := d.loadNode(); err != nil {
				t.Fatal(err)
			}
			cfg, _ := testConfig(t, 1)
			cfg.Dir = string(d)
			newCluster(cfg).save(nil)
			for _, file := range []string{nodeFile.name, membersFile.name} {
				b, err := os.ReadFile(d.path(file))
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(d.path(file), damage(b), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			_, nodeErr := d.loadNode()
			_, membersErr := d.loadBook("shop")
			for file, err := range map[string]error{nodeFile.name: nodeErr, membersFile.name: membersErr} {
				if err == nil || !strings.Contains(err.Error(), d.path(file)+" is damaged") || !strings.Contains(err.Error(), "delete it") {
					t.Errorf("%s: %v", file, err)
				}
			}
		})
	}
}

func FuzzMembersFile(f *testing.F) {
	f.Add([]byte(olderBook))
	d := disk(f.TempDir())
	f.Fuzz(func(t *testing.T, b []byte) {
		file := append([]byte(membersFile.head+checksum(b)+"\n"), b...)
		if err := os.WriteFile(d.path(membersFile.name), file, 0o600); err != nil {
			t.Fatal(err)
		}
		book, _ := d.loadBook("test")
		for id, a := range book {
			if err := a.parse(); err != nil || a.ID != id {
				t.Fatalf("%s is taken for %+v: %v", b, a, err)
			}
		}
	})
}
