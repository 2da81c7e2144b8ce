package config

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"

	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

const (
	variablePrefix = "COATCHECK_"
	// fileVariable names the file where the flag --config does not.
	fileVariable = "COATCHECK_CONFIG"
)

// RegisterFlags adds the flags of the settings to fs. Parsing fs fills the map that RegisterFlags
// returns. Pass this map to Load, which checks the values.
func RegisterFlags(fs *flag.FlagSet) map[string]string {
	given := make(map[string]string)
	for _, s := range settings {
		if name := s.flag(); name != "" {
			// Package flag takes the argument's name from backquotes.
			argument, usage, _ := strings.Cut(s.tag.Get("flag"), " ")
			usage = fmt.Sprintf("`%s` %s (%s)", argument, usage, s.variable())
			if s.initial() != "" {
				usage += fmt.Sprintf(" (default %s)", s.initial())
			}
			fs.Func(name, usage, func(text string) error {
				given[name] = text
				return nil
			})
		}
	}
	return given
}

// Load reads the settings from the file at path, the variables of environ ("NAME=value", as
// os.Environ gives them) and the flags that RegisterFlags collected. With an empty path the
// variable COATCHECK_CONFIG names the file; without that too there is none.
//
// The error joins every problem, one sentence each. A value that is overridden must still have the
// right format, but it may be out of range. Warnings name variables that begin with COATCHECK_ but
// belong to no setting. They do not stop the daemon, because other programs may use such names. The
// warnings do not show the values.
func Load(path string, environ []string, flags map[string]string) (config Config, warnings []string, err error) {
	variables := make(map[string]string)
	for _, entry := range environ {
		name, text, _ := strings.Cut(entry, "=")
		variables[name] = text
	}
	l := newLoader()
	if path = cmp.Or(path, variables[fileVariable]); path == "" || l.readFile(path) {
		warnings = l.readVariables(variables)
		for _, s := range settings {
			if text, ok := flags[s.flag()]; ok && s.flag() != "" {
				l.set(s, given{"flag --" + s.flag(), 0, text})
			}
		}
		l.validate()
	}
	if err := l.err(); err != nil {
		return Config{}, warnings, err
	}
	return l.config, warnings, nil
}

// Check checks a file alone, without the environment and flags. The error has the problems, one a
// line.
func Check(path string) error {
	l := newLoader()
	if l.readFile(path) {
		l.validate()
	}
	return l.err()
}

// A given is a value as it was written, and where.
type given struct {
	place string // "FILE:LINE", "variable NAME" or "flag --name"; empty: it is a default
	line  int    // in the file, from 1; otherwise 0
	text  string
}

// A loader collects values and problems, from the weakest source to the strongest.
type loader struct {
	config   Config
	given    map[string]given // by key, the one that counts
	path     string
	lines    map[string]int // of the file, by key
	problems []given        // text says what is wrong
}

// newLoader returns a loader that has the defaults.
func newLoader() *loader {
	l := &loader{given: make(map[string]given)}
	for _, s := range settings {
		s.in(&l.config).Set(s.tagged("default"))
	}
	return l
}

func (l *loader) readVariables(variables map[string]string) (warnings []string) {
	names := make([]string, 0, len(settings))
	for _, s := range settings {
		names = append(names, s.variable())
		if text, ok := variables[s.variable()]; ok {
			l.set(s, given{"variable " + s.variable(), 0, text})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		if strings.HasPrefix(name, variablePrefix) && !slices.Contains(names, name) && !isOthersVariable(name) {
			warnings = append(warnings, fmt.Sprintf("variable %s is no setting and has no effect%s", name, meant(name, names)))
		}
	}
	return warnings
}

// isOthersVariable reports whether a variable that belongs to no setting has another known use: it
// names the file, "coatcheck lock run" set it for its command, or it controls the tests.
func isOthersVariable(name string) bool {
	return slices.Contains([]string{fileVariable, "COATCHECK_FENCING_TOKEN", "COATCHECK_LOCK"}, name) ||
		strings.HasPrefix(name, "COATCHECK_TEST_") || strings.HasPrefix(name, "COATCHECK_DOCKER_")
}

// readFile takes the settings of a TOML file. It returns false, with the problem reported, when
// the file as a whole cannot be understood.
func (l *loader) readFile(path string) bool {
	text, err := os.ReadFile(path)
	if err != nil {
		l.report(given{}, "reading the configuration: %v", err)
		return false
	}
	return l.readTOML(path, text)
}

func (l *loader) readTOML(path string, text []byte) bool {
	l.path = path
	var table map[string]any
	if err := toml.Unmarshal(text, &table); err != nil {
		line := 0
		if wrong, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, _ = wrong.Position()
		}
		l.report(given{fmt.Sprintf("%s:%d", path, line), line, ""}, "not valid TOML: %s", strings.TrimPrefix(err.Error(), "toml: "))
		return false
	}
	l.lines = lines(text)
	l.readTable("", table)
	return true
}

// lines returns the line of each key of a TOML document. Each part of a key has a dot before it.
func lines(text []byte) map[string]int {
	all, table := make(map[string]int), ""
	var p unstable.Parser
	p.Reset(text)
	for p.NextExpression() {
		e, key, line := p.Expression(), "", 0
		for part := e.Key(); part.Next(); {
			key += "." + string(part.Node().Data)
			line = p.Shape(part.Node().Raw).Start.Line
		}
		if e.Kind == unstable.KeyValue {
			key = table + key
		} else {
			table = key
		}
		all[key] = line
	}
	return all
}

// at returns a value with its place in the file: that of its key, or of the table that should have
// the key.
func (l *loader) at(key, text string) given {
	for key = "." + key; key != ""; key = key[:strings.LastIndexByte(key, '.')] {
		if line := l.lines[key]; line > 0 {
			return given{l.path + ":" + strconv.Itoa(line), line, text}
		}
	}
	return given{l.path, 0, text}
}

// readTable takes the settings of a section; the top of the file is the empty one.
func (l *loader) readTable(section string, table map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(table)) {
		value, key := table[name], strings.TrimPrefix(section+"."+name, ".")
		inner, isTable := value.(map[string]any)
		s, known := settingByKey(key)
		switch {
		case known && s.section() == section: // the flag --gate must not hide the section [gate]
			l.readValue(s, key, value)
		case isTable && section == tenants && !tenant.ValidName(name):
			l.report(l.at(key, ""), "[tenants.%s]: a tenant cannot have this name; allowed: %s", quoted(name), tenant.NameRule)
		case isTable && section == tenants:
			l.config.tenant(name)
			l.readTable(key, inner)
		case isTable && (key == tenants || len(namesIn(key)) > 0):
			l.readTable(key, inner)
		case isTable && len(inner) == 0:
			// The example of an earlier version had this section, and no setting in it is used.
		default:
			l.report(l.at(key, ""), "unknown key %s = %s%s; allowed%s", key, quoted(fmt.Sprint(value)), meant(key, keys()), allowedIn(section))
		}
	}
}

// readValue sets a setting if the value is of the right TOML type.
func (l *loader) readValue(s setting, key string, value any) {
	text, ok := fmt.Sprint(value), false
	switch value := value.(type) {
	case string:
		ok = true
	case int64, float64:
		ok = s.kind.bare
	case bool:
		ok = s.kind.noun == truth
	case []any:
		var elements []string
		for _, e := range value {
			elements = append(elements, fmt.Sprint(e))
		}
		text, ok = strings.Join(elements, ","), s.kind.list
	}
	if g := l.at(key, text); ok {
		l.set(s, g)
	} else {
		l.refuse(s, g, "it must be text in quotes")
	}
}

// keys returns the keys of all settings.
func keys() (all []string) {
	for _, s := range settings {
		all = append(all, s.key)
	}
	return all
}

// namesIn returns the names of a section's settings; those at the top with the empty section.
func namesIn(section string) (all []string) {
	among := settings
	if name, ok := strings.CutPrefix(section, tenants+"."); ok && tenant.ValidName(name) {
		among = settingsOfTenant(name)
	}
	for _, s := range among {
		if s.section() == section {
			all = append(all, s.name())
		}
	}
	return all
}

// allowedIn names what may stand in a section.
func allowedIn(section string) string {
	if section != "" {
		return " in [" + section + "]: " + strings.Join(namesIn(section), ", ")
	}
	all := namesIn("")
	for _, s := range settings {
		if table := "[" + s.section() + "]"; s.section() != "" && !slices.Contains(all, table) {
			all = append(all, table)
		}
	}
	return ": " + strings.Join(append(all, "["+tenants+".NAME]"), ", ")
}

// set stores a value, which overrides an earlier one. It reports a value in the wrong format.
func (l *loader) set(s setting, g given) {
	value, err := s.kind.parse(g.text)
	if err != nil {
		l.refuse(s, g, err.Error())
		return
	}
	s.in(&l.config).Set(reflect.ValueOf(value))
	l.given[s.key] = g
}

// refuse reports a problem with a value: where, which key, the value and what is allowed.
func (l *loader) refuse(s setting, g given, why string) {
	l.report(g, "%s = %s: %s; allowed: %s", s.key, quoted(g.text), why, s.allowed())
}

func (l *loader) report(at given, format string, args ...any) {
	at.text = fmt.Sprintf(format, args...)
	if at.place != "" {
		at.text = at.place + ": " + at.text
	}
	l.problems = append(l.problems, at)
}

// err returns the problems joined, those of the file first and in the order of its lines.
func (l *loader) err() error {
	slices.SortStableFunc(l.problems, func(a, b given) int {
		return cmp.Compare(cmp.Or(a.line, math.MaxInt), cmp.Or(b.line, math.MaxInt))
	})
	var all []error
	for _, p := range l.problems {
		all = append(all, errors.New(p.text))
	}
	return errors.Join(all...)
}

// quoted shows a text in quotes, on one line and not endlessly long.
func quoted(text string) string {
	const longest = 120
	if len(text) > longest {
		return strconv.Quote(text[:longest]) + "…"
	}
	return strconv.Quote(text)
}
