package config

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the example of a settings file")

// examplePath is the file that lists and explains all settings.
const examplePath = "../../../docs/coatcheck.example.toml"

func TestTheExampleIsUpToDate(t *testing.T) {
	want := example(readComments(t))
	if *update {
		if err := os.WriteFile(examplePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(examplePath); err != nil || string(got) != want {
		t.Errorf("%s does not say what config.go says (%v): run go generate ./sidecar/internal/config",
			examplePath, err)
	}
}

func TestExampleGivesTheDefaults(t *testing.T) {
	text, err := os.ReadFile(examplePath)
	if err != nil {
		t.Fatal(err)
	}
	commented := regexp.MustCompile(`(?m)^#([a-z_]+ = )`)
	if n := len(commented.FindAll(text, -1)); n != len(settings) {
		t.Errorf("the example has %d settings, want %d", n, len(settings))
	}
	for name, content := range map[string][]byte{
		"as it is":             text,
		"all lines taken into": commented.ReplaceAll(text, []byte("$1")),
	} {
		got, _, err := Load(writeFile(t, string(content)), nil, nil)
		if err != nil || !reflect.DeepEqual(got, Default()) {
			t.Errorf("%s: got %+v, %v; want the defaults", name, got, err)
		}
	}
}

// comments are the comments of config.go by key; a section's by its name.
type comments map[string]string

// readComments takes the comments from the source, so that they need to be written only once.
func readComments(t *testing.T) comments {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "config.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	structs := make(map[string]*ast.StructType)
	ast.Inspect(file, func(n ast.Node) bool {
		if spec, ok := n.(*ast.TypeSpec); ok {
			if s, ok := spec.Type.(*ast.StructType); ok {
				structs[spec.Name.Name] = s
			}
		}
		return true
	})
	c := make(comments)
	c.read(t, structs, "Config", "")
	return c
}

func (c comments) read(t *testing.T, structs map[string]*ast.StructType, name, prefix string) {
	for _, field := range structs[name].Fields.List {
		if field.Tag == nil {
			continue
		}
		key := prefix + keyTag(field)
		text := field.Doc.Text()
		rest, ok := strings.CutPrefix(text, field.Names[0].Name+" ")
		if !ok {
			t.Errorf("the comment of %s.%s does not begin with the field's name", name, field.Names[0].Name)
		}
		if list, ok := field.Type.(*ast.ArrayType); ok {
			key += ".NAME"
			c.read(t, structs, list.Elt.(*ast.Ident).Name, key+".")
		}
		c[key] = strings.TrimSpace(rest)
		if section, ok := field.Type.(*ast.Ident); ok && structs[section.Name] != nil && section.Name != "Addr" {
			c.read(t, structs, section.Name, key+".")
		}
	}
}

func keyTag(field *ast.Field) string {
	_, rest, _ := strings.Cut(field.Tag.Value, `key:"`)
	key, _, _ := strings.Cut(rest, `"`)
	return key
}

// literal writes a default as a TOML value.
func literal(s setting) string {
	if s.kind.list {
		return "[" + s.initial() + "]"
	}
	if value := s.initial(); s.kind.bare && strings.Trim(value, "0123456789") == "" {
		return value
	}
	if s.kind.noun == truth {
		return s.initial()
	}
	return fmt.Sprintf("%q", s.initial())
}

// example generates docs/coatcheck.example.toml.
func example(c comments) string {
	var b strings.Builder
	b.WriteString("# Settings of the coatcheck daemon, all at their defaults: take away the # to change one.\n" +
		"# Generated from sidecar/internal/config/config.go. docs/config.md explains how values are written.\n")
	section := ""
	for _, s := range settings {
		if s.section() != section {
			section = s.section()
			fmt.Fprintf(&b, "\n# %s %s\n[%s]\n", section, remark(c[section]), section)
		}
		fmt.Fprintf(&b, "\n# %s %s\n# Allowed: %s.\n", s.name(), remark(c[s.key]), s.allowed())
		if s.flag() != "" {
			fmt.Fprintf(&b, "# Flag: --%s.\n", s.flag())
		}
		fmt.Fprintf(&b, "#%s = %s\n", s.name(), literal(s))
	}
	// A table makes a tenant, so its header is commented out as well.
	fmt.Fprintf(&b, "\n# %s %s\n#[%s]\n", "tenants.NAME", remark(c["tenants.NAME"]), "tenants.NAME")
	for _, s := range settingsOfTenant("NAME") {
		fmt.Fprintf(&b, "\n# %s %s\n# Allowed: %s.\n# %s = %s\n", s.name(), remark(c[s.key]), s.allowed(), s.name(), literal(s))
	}
	return b.String()
}

func remark(text string) string { return strings.ReplaceAll(text, "\n", "\n# ") }

func writeFile(t testing.TB, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "coatcheck.toml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
