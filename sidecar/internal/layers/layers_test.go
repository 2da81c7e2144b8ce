// Package layers has only tests. They check which packages under sidecar import which others, and
// that some packages read no clock and start no goroutine.
package layers

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// layers lists the packages. A package imports only from layers before its own. Add a new package
// here.
var layers = [][]string{
	{"varint", "phpsession", "fsutil"},
	{"wire", "store", "tenant"},
	{"client", "server", "locks/liveness", "journal"},
	{"cluster/transport"},
	{"cluster"},
	{"locks"},
	{"server/php", "server/redis", "server/gate", "server/admin", "fastcgi"},
	{"config", "migrate"},
	{"app"},
	{"cmd/coatcheck"},
}

// only lists modules that one package alone may import.
var only = map[string]string{
	"github.com/yookoala/gofast":        "fastcgi", // checks the answers that gofast does not check
	"github.com/vmihailenco/msgpack/v5": "wire",    // refuses values that msgpack would accept
	"go.etcd.io/raft/v3":                "cluster", // the store does not know how commands travel
}

// pure packages do no I/O, know no clock and start no goroutine. All randomness and the time arrive
// from outside.
var (
	pure         = []string{"store", "wire"}
	impureImport = regexp.MustCompile(`^(os|net|log|syscall|context|math/rand|crypto/rand)(/|$)`)
	impureCode   = regexp.MustCompile(`\btime\.(Now|Since|Until|After|AfterFunc|Tick|NewTimer|NewTicker|Sleep)\b|\w "time"|(?m)^\s*go \w`)
)

// layerOf returns the number of the layer of a package, or -1 when it is in none.
func layerOf(name string) int {
	return slices.IndexFunc(layers, func(l []string) bool { return slices.Contains(l, name) })
}

func TestPackagesImportOnlyFromEarlierLayers(t *testing.T) {
	seen := make(map[string]bool)
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.ImportsOnly)
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(filepath.ToSlash(filepath.Dir(path)), "../../")
		name = strings.TrimPrefix(name, "internal/")
		seen[name] = true
		layer, isPure := layerOf(name), slices.Contains(pure, name)
		if layer < 0 {
			t.Errorf("%s has no layer: add it to the list in sidecar/internal/layers", name)
		}
		for _, i := range file.Imports {
			imported, _ := strconv.Unquote(i.Path.Value)
			other, ours := strings.CutPrefix(imported, "github.com/coatcheck/coatcheck/sidecar/")
			other = strings.TrimPrefix(other, "internal/")
			if ours && layerOf(other) >= layer {
				t.Errorf("%s (layer %d) imports %s (layer %d)", path, layer, other, layerOf(other))
			}
			for module, allowed := range only {
				if strings.HasPrefix(imported+"/", module+"/") && name != allowed {
					t.Errorf("%s imports %s, which only %q may", path, imported, allowed)
				}
			}
			if isPure && impureImport.MatchString(imported) {
				t.Errorf("%s imports %s: the package does no I/O and waits for nothing", path, imported)
			}
		}
		if found := impureCode.Find(text); isPure && found != nil {
			t.Errorf("%s has %q: the time arrives from outside, and there are no goroutines", path, found)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if count := len(slices.Concat(layers...)); len(seen) != count {
		t.Errorf("%d packages were seen, %d are listed", len(seen), count)
	}
}
