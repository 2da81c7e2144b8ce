// Command genmethods generates the method tables of the PHP extension and the Composer client from
// package wire, and the client's constants for the reasons of errors.
//
// Usage:
//
//	genmethods REPOSITORY_ROOT
package main

import (
	"bytes"
	"embed"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

//go:embed *.tmpl
var templates embed.FS

// outputs lists the generated files. Each has a template with the same base name.
var outputs = []string{
	"phpext-shim/src/client/method_table.h",
	"composer/client/src/Transport/MethodTable.php",
	"composer/client/src/Reason.php",
}

var retryNames = map[wire.RetryPolicy]string{
	wire.RetryNever:    "NEVER",
	wire.RetryAlways:   "ALWAYS",
	wire.RetryIfFenced: "IF_FENCED",
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: genmethods REPOSITORY_ROOT")
	}
	for _, output := range outputs {
		content, err := render(output)
		if err != nil {
			log.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(os.Args[1], output), content, 0o644); err != nil {
			log.Fatal(err)
		}
	}
}

func render(output string) ([]byte, error) {
	type row struct {
		wire.MethodSpec
		RetryName string
	}
	var rows []row
	for _, method := range wire.Methods() {
		spec := method.Spec()
		rows = append(rows, row{spec, retryNames[spec.Retry]})
	}
	name := filepath.Base(output) + ".tmpl"
	funcs := template.FuncMap{"reasons": listReasons, "upper": strings.ToUpper}
	tmpl, err := template.New(name).Funcs(funcs).ParseFS(templates, name)
	if err != nil {
		return nil, fmt.Errorf("parse template of %s: %w", output, err)
	}
	var content bytes.Buffer
	if err := tmpl.Execute(&content, rows); err != nil {
		return nil, fmt.Errorf("render %s: %w", output, err)
	}
	return content.Bytes(), nil
}

// listReasons returns the names of all the daemon's reasons, sorted.
func listReasons() []string {
	names := slices.Clone(wire.Reasons)
	for _, reason := range command.Reasons() {
		names = append(names, reason.String())
	}
	for _, reason := range tenant.Reasons() {
		names = append(names, reason.String())
	}
	slices.Sort(names)
	return names
}
