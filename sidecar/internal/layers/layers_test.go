// Package layers contains tests that enforce the architecture of the packages under sidecar/.
package layers

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// layers orders the packages from lowest to highest. A package may import only from lower layers.
var layers = [][]string{
	{"platform", "glob", "display", "loglimit", "admission", "store/record", "store/layout", "cluster/replica/replicapb"},
	{"command", "clock", "session/phpsession", "fsutil"},
	{"status", "endings", "store/container"},
	{"wire", "store", "contention", "session", "tenant", "nearcache", "command/commandtest", "cluster/membership", "fsutil/faultfs"},
	{"client", "client/protocoltest", "locks/liveness", "journal"},
	{"locks"},
	{"survey"},
	{"server"},
	{"server/native", "server/redis", "server/admin"},
	{"cluster/transport", "cluster/routing", "cluster/readlease", "setup/marker"},
	{"cluster/replica"},
	{"cluster"},
	{"config", "account"},
	{"fastcgi"},
	{"migrate", "resource"},
	{"doctor", "reporting", "preflight", "gctuner"},
	{"app"},
	{"setup"},
	{"cli"},
	{"cmd/coatcheck", "cli/genman", "wire/genmethods"},
}

// restrictedModules maps a third-party module to the only package that may import it.
var restrictedModules = map[string]string{
	"github.com/yookoala/gofast":        "fastcgi",         // adds timeouts and response validation
	"github.com/vmihailenco/msgpack/v5": "wire",            // decodes more strictly than the library
	"go.etcd.io/raft/v3":                "cluster/replica", // keeps the store independent of replication
}

// Pure packages are deterministic: they perform no I/O, start no goroutines, and take time and
// randomness as inputs.
var (
	pure         = []string{"store", "store/container", "store/layout", "wire", "cluster/readlease", "contention"}
	impureImport = regexp.MustCompile(`^(os|net|log|syscall|context|math/rand|crypto/rand)(/|$)`)
	impureCode   = regexp.MustCompile(`\btime\.(Now|Since|Until|After|AfterFunc|Tick|NewTimer|NewTicker|Sleep)\b|\w "time"|(?m)^\s*go \w`)
)

// layerOf returns the index of a package's layer, or -1 if the package is not listed.
func layerOf(name string) int {
	return slices.IndexFunc(layers, func(l []string) bool { return slices.Contains(l, name) })
}

// sourceFile is a non-test Go file under sidecar/.
type sourceFile struct {
	path    string
	pkg     string // as listed in layers
	text    []byte
	imports []string
}

func loadSources(t *testing.T) []sourceFile {
	t.Helper()
	root := os.DirFS("../..")
	var files []sourceFile
	err := fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(root, path)
		if err != nil {
			return err
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), path, text, parser.ImportsOnly)
		if err != nil {
			return err
		}
		file := sourceFile{path: path, pkg: strings.TrimPrefix(filepath.Dir(path), "internal/"), text: text}
		for _, spec := range parsed.Imports {
			file.imports = append(file.imports, strings.Trim(spec.Path.Value, `"`))
		}
		files = append(files, file)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestLayers_ListEveryPackage(t *testing.T) {
	found := make(map[string]bool)
	for _, file := range loadSources(t) {
		found[file.pkg] = true
	}
	for pkg := range found {
		if layerOf(pkg) < 0 {
			t.Errorf("package %s is missing from layers", pkg)
		}
	}
	for _, pkg := range slices.Concat(layers...) {
		if !found[pkg] {
			t.Errorf("layers lists %s, which does not exist", pkg)
		}
	}
}

func TestImports_PointToLowerLayers(t *testing.T) {
	for _, file := range loadSources(t) {
		for _, imported := range file.imports {
			pkg, inSidecar := strings.CutPrefix(imported, "github.com/coatcheck/coatcheck/sidecar/")
			pkg = strings.TrimPrefix(pkg, "internal/")
			if inSidecar && layerOf(pkg) >= layerOf(file.pkg) {
				t.Errorf("%s (layer %d) imports %s (layer %d)", file.path, layerOf(file.pkg), pkg, layerOf(pkg))
			}
		}
	}
}

func TestImports_ExcludeDevelopmentCode(t *testing.T) {
	development := regexp.MustCompile(`^github.com/coatcheck/coatcheck/(tools|tests)/`)
	for _, file := range loadSources(t) {
		if slices.ContainsFunc(file.imports, development.MatchString) {
			t.Errorf("%s imports a package from tools/ or tests/", file.path)
		}
	}
}

func TestImports_RespectRestrictedModules(t *testing.T) {
	for _, file := range loadSources(t) {
		for _, imported := range file.imports {
			for module, owner := range restrictedModules {
				if strings.HasPrefix(imported+"/", module+"/") && file.pkg != owner {
					t.Errorf("%s imports %s, which is restricted to package %s", file.path, imported, owner)
				}
			}
		}
	}
}

// Dereferencing a weak pointer, as unique.Make does too, can block until the garbage collector has
// finished marking. In these packages, it would do so with a shard or a replica locked.
func TestStoreAndReplicas_UseNoWeakPointers(t *testing.T) {
	for _, file := range loadSources(t) {
		holdsSharedLocks := slices.Contains(pure, file.pkg) || file.pkg == "journal" || strings.HasPrefix(file.pkg, "cluster")
		usesWeakPointers := slices.Contains(file.imports, "weak") || slices.Contains(file.imports, "unique")
		if holdsSharedLocks && usesWeakPointers {
			t.Errorf("%s imports weak or unique, which can stall every request for a collection", file.path)
		}
	}
}

func TestPurePackages_HaveNoSideEffects(t *testing.T) {
	for _, file := range loadSources(t) {
		if !slices.Contains(pure, file.pkg) {
			continue
		}
		for _, imported := range file.imports {
			if impureImport.MatchString(imported) {
				t.Errorf("%s imports %s, but must not perform I/O, block or use randomness", file.path, imported)
			}
		}
		if match := impureCode.Find(file.text); match != nil {
			t.Errorf("%s contains %q, but must not read the clock or start goroutines", file.path, match)
		}
	}
}
