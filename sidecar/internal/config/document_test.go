package config

import (
	"os"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestDocument_SetKeepsOtherLines(t *testing.T) {
	for name, c := range map[string]struct{ before, after string }{
		"new table":    {"# a\ndata = '/d' # b\n", "# a\ndata = '/d' # b\n\n[cluster]\njoin = [\"a:1\", \"b:1\"]\n"},
		"no last line": {"data = '/d'", "data = '/d'\n\n[cluster]\njoin = [\"a:1\", \"b:1\"]\n"},
		"existing table": {
			"[ cluster ] # a\nzone = 'z' # b\n\n# c\n[lock]\n",
			"[ cluster ] # a\nzone = 'z' # b\njoin = [\"a:1\", \"b:1\"]\n\n# c\n[lock]\n",
		},
		"commented table": {"#[cluster]\n", "#[cluster]\n\n[cluster]\njoin = [\"a:1\", \"b:1\"]\n"},
		"dotted keys":     {"cluster.zone = 'z'\n[lock]\n", "cluster.zone = 'z'\ncluster.join = [\"a:1\", \"b:1\"]\n[lock]\n"},
		"list of several lines": {
			"[cluster]\njoin = [\n  'c:1', # a\n]\nzone = 'z'\n",
			"[cluster]\nzone = 'z'\njoin = [\"a:1\", \"b:1\"]\n",
		},
		"saved on Windows": {"\ufeff[cluster]\r\nzone = 'z'\r\n", "\ufeff[cluster]\r\nzone = 'z'\r\njoin = [\"a:1\", \"b:1\"]\r\n"},
	} {
		if got := (Document{Text: []byte(c.before)}).Set("cluster", "join", []string{"a:1", "b:1"}); string(got.Text) != c.after {
			t.Errorf("%s: got %q, want %q", name, got.Text, c.after)
		}
	}
}

func TestDocument_EditsPackagedFile(t *testing.T) {
	packaged, err := os.ReadFile("../../../tools/packaging/coatcheck.toml")
	check.Must(t, err)
	d := Document{Path: t.TempDir() + "/coatcheck.toml", Text: []byte(strings.Replace(string(packaged), "socket_group =", "#", 1))}
	cfg, isSet, err := d.Set("journal", "key_file", "/keys").Set("redis", "split_transactions", false).Load(nil)
	check.Must(t, err)
	if cfg.Journal.KeyFile != "/keys" || cfg.Data != PackagedDataDir || !isSet("redis.split_transactions") || isSet("journal.fsync") {
		t.Errorf("loaded %+v", cfg)
	}
}
