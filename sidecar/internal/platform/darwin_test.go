//go:build portable

package platform

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// listedPackage is an entry in the output of go list.
type listedPackage struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string // for the standard library's vendored packages
	Module          struct{ Main bool }

	checked map[string]*types.Package
}

// Import implements types.Importer.
func (p listedPackage) Import(path string) (*types.Package, error) {
	if vendored, ok := p.ImportMap[path]; ok {
		path = vendored
	}
	return p.checked[path], nil
}

// Cross-compiling takes minutes with an empty build cache, so only `make test SUITE=portable` does that.
func TestDaemon_TypeChecksForMacOS(t *testing.T) {
	list := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,Module", "../../cmd/coatcheck")
	list.Env = append(os.Environ(), "GOOS=darwin", "GOARCH=arm64", "CGO_ENABLED=0")
	list.Stderr = os.Stderr
	output, err := list.Output()
	check.Must(t, err)
	files := token.NewFileSet()
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for packages := json.NewDecoder(bytes.NewReader(output)); packages.More(); { // dependencies come first
		p := listedPackage{checked: checked}
		check.Must(t, packages.Decode(&p))
		if p.ImportPath == "unsafe" {
			continue
		}
		var syntax []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			check.Must(t, err)
			syntax = append(syntax, file)
		}
		cfg := types.Config{Importer: p, IgnoreFuncBodies: !p.Module.Main, Sizes: types.SizesFor("gc", "arm64")}
		checked[p.ImportPath], err = cfg.Check(p.ImportPath, files, syntax, nil)
		check.Must(t, err)
	}
	if checked["github.com/coatcheck/coatcheck/sidecar/cmd/coatcheck"] == nil {
		t.Error("the daemon was not checked")
	}
}
