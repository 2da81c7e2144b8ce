package config

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

const (
	variablePrefix = "COATCHECK_"
	// fileVariable selects the configuration file if --config is not set.
	fileVariable = "COATCHECK_CONFIG"

	siteUserKey   = "site_user"
	byteOrderMark = "\ufeff"

	// maxFileBytes leaves a kilobyte for each of MaxTenants.
	maxFileBytes = 4 << 20
)

// RegisterFlags defines the settings' flags on fs. Parsing fs stores their raw values in the
// returned map, which should be passed to [Load].
func RegisterFlags(fs *flag.FlagSet) map[string]string {
	values := make(map[string]string)
	for _, s := range settings {
		name := s.flag()
		if name == "" {
			continue
		}
		// The flag package takes the argument's name from the backquoted word.
		argument, usage, _ := strings.Cut(s.tag.Get("flag"), " ")
		usage = fmt.Sprintf("`%s` %s (%s)", argument, usage, s.variable())
		if s.defaultText() != "" {
			usage += fmt.Sprintf(" (default %s)", s.defaultText())
		}
		fs.Func(name, usage, func(text string) error {
			values[name] = text
			return nil
		})
	}
	return values
}

// Load merges the file at path, environ (in the format of [os.Environ]) and the flags collected by
// [RegisterFlags]. An empty path defaults to COATCHECK_CONFIG; the file is optional.
//
// The error joins all validation errors. Overridden values must parse, but are not range-checked.
// Unknown COATCHECK_* variables may belong to other programs, so they only produce warnings, which
// never include their values.
func Load(path string, environ []string, flags map[string]string) (config Config, warnings []string, err error) {
	return newLoader().load(path, environ, flags)
}

func (l *loader) load(path string, environ []string, flags map[string]string) (config Config, warnings []string, err error) {
	variables := make(map[string]string)
	for _, entry := range environ {
		name, text, _ := strings.Cut(entry, "=")
		variables[name] = text
	}
	path = cmp.Or(path, variables[fileVariable])
	if path == "" || l.readFile(path) {
		warnings = l.readVariables(variables)
		for _, s := range settings {
			if text, ok := flags[s.flag()]; ok && s.flag() != "" {
				l.set(s, rawValue{"flag --" + s.flag(), 0, text})
			}
		}
		l.defaultToImageVolume()
		l.validate()
	}
	if err := l.err(); err != nil {
		return Config{}, warnings, err
	}
	return l.config, warnings, nil
}

// rawValue is an unparsed value and its source.
type rawValue struct {
	source string // "FILE:LINE", "variable NAME" or "flag --name"; empty for a default
	line   int    // 1-based; 0 if not from the file
	text   string
}

// lineError is a validation error with its line in the file, or 0 for other sources.
type lineError struct {
	line int
	err  error
}

// loader applies sources in order of increasing precedence and accumulates errors.
type loader struct {
	config Config
	values map[string]rawValue // effective value by key
	path   string
	lines  map[string]int // see indexKeyLines
	errs   []lineError

	readSettings func(path string) ([]byte, error)
}

// newLoader returns a loader initialized with the defaults.
func newLoader() *loader {
	l := &loader{values: make(map[string]rawValue), readSettings: readText}
	for _, s := range settings {
		s.field(&l.config).Set(s.parseTag("default"))
	}
	return l
}

func (l *loader) readVariables(variables map[string]string) (warnings []string) {
	names := make([]string, 0, len(settings))
	for _, s := range settings {
		names = append(names, s.variable())
		if text, ok := variables[s.variable()]; ok {
			l.set(s, rawValue{"variable " + s.variable(), 0, text})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		if strings.HasPrefix(name, variablePrefix) && !slices.Contains(names, name) && !isReservedVariable(name) {
			warnings = append(warnings, fmt.Sprintf("ignoring unknown environment variable %s%s", name, suggestName(name, names)))
		}
	}
	return warnings
}

// isReservedVariable reports whether name is used by coatcheck for something other than a setting.
func isReservedVariable(name string) bool {
	return slices.Contains([]string{fileVariable, "COATCHECK_FENCING_TOKEN", "COATCHECK_LOCK"}, name) ||
		strings.HasPrefix(name, "COATCHECK_TEST_") || strings.HasPrefix(name, "COATCHECK_DOCKER_")
}

// readFile applies a TOML file. If it cannot be read or parsed, readFile records the error and
// returns false.
func (l *loader) readFile(path string) bool {
	text, err := l.readSettings(path)
	if err != nil {
		l.addError(rawValue{}, "read configuration: %v", err)
		return false
	}
	l.readSiteUser(filepath.Join(filepath.Dir(path), siteUserKey))
	return l.readTOML(path, text)
}

// readText returns a file without the byte order mark that some editors add.
func readText(path string) ([]byte, error) {
	text, err := fsutil.ReadFile(path, maxFileBytes)
	return bytes.TrimPrefix(text, []byte(byteOrderMark)), err
}

// readSiteUser applies the default that a package has stored. It is not in the configuration file,
// because a package must leave that as the operator has edited it.
func (l *loader) readSiteUser(path string) {
	text, err := readText(path)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err != nil {
		l.addError(rawValue{}, "read the default of %s: %v", siteUserKey, err)
		return
	}
	l.config.SiteUser = strings.TrimSpace(string(text))
	l.values[siteUserKey] = rawValue{source: path, text: l.config.SiteUser}
}

func (l *loader) readTOML(path string, text []byte) bool {
	l.path = path
	var table map[string]any
	if err := toml.Unmarshal(text, &table); err != nil {
		line := 0
		if decodeErr, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, _ = decodeErr.Position()
		}
		l.addError(rawValue{fmt.Sprintf("%s:%d", path, line), line, ""}, "invalid TOML: %s", strings.TrimPrefix(err.Error(), "toml: "))
		return false
	}
	l.lines = indexKeyLines(text)
	l.readTable("", table)
	return true
}

// indexKeyLines maps the keys of a TOML document, in the form ".section.name", to line numbers.
func indexKeyLines(text []byte) map[string]int {
	lines := make(map[string]int)
	line, offset := 1, 0
	for _, e := range parseExpressions(text) {
		line += bytes.Count(text[offset:e.start], []byte("\n")) // Parser.Shape would count from the start each time
		offset = e.start
		lines[e.key] = line
	}
	return lines
}

// locate attributes text to the line of key or, if key is absent, of its nearest enclosing table.
func (l *loader) locate(key, text string) rawValue {
	for key = "." + key; key != ""; key = key[:strings.LastIndexByte(key, '.')] {
		if line := l.lines[key]; line > 0 {
			return rawValue{l.path + ":" + strconv.Itoa(line), line, text}
		}
	}
	return rawValue{l.path, 0, text}
}

// readTable applies the settings of a section. The top level is the empty section.
func (l *loader) readTable(section string, table map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(table)) {
		value := table[name]
		key := strings.TrimPrefix(section+"."+name, ".")
		inner, isTable := value.(map[string]any)
		s, known := settingByKey(key)
		switch {
		case known && s.section() == section:
			l.readValue(s, key, value)
		case key == tenantsSection && len(inner) > MaxTenants:
			l.addError(l.locate(key, ""), "%d tenants are configured, but the limit is %d; divide them among several daemons", len(inner), MaxTenants)
		case isTable && section == tenantsSection && !tenant.ValidName(name):
			l.addError(l.locate(key, ""), "[tenants.%s]: invalid tenant name; allowed: %s", quote(name), tenant.NameRule)
		case isTable && section == tenantsSection:
			l.config.ensureTenant(name)
			l.readTable(key, inner)
		case isTable && (key == tenantsSection || len(namesInSection(key)) > 0):
			l.readTable(key, inner)
		case isTable && len(inner) == 0:
			l.addError(l.locate(key, ""), "unknown section [%s]; remove it", key)
		default:
			l.addError(l.locate(key, ""), "unknown key %s = %s%s; allowed%s", key, quote(fmt.Sprint(value)), suggestName(key, allKeys()), describeAllowedKeys(section))
		}
	}
}

// readValue checks the TOML type of value and applies it.
func (l *loader) readValue(s setting, key string, value any) {
	text, ok := fmt.Sprint(value), false
	switch value := value.(type) {
	case string:
		ok = true
	case int64, float64:
		ok = s.kind.numeric
	case bool:
		ok = s.kind.description == boolDescription
	case []any:
		var elements []string
		for _, e := range value {
			elements = append(elements, fmt.Sprint(e))
		}
		text = strings.Join(elements, ",")
		ok = s.kind.list
	}
	if raw := l.locate(key, text); ok {
		l.set(s, raw)
	} else {
		l.rejectValue(s, raw, "must be a quoted string")
	}
}

func allKeys() (all []string) {
	for _, s := range settings {
		all = append(all, s.key)
	}
	return all
}

// namesInSection returns the unqualified names of a section's settings.
func namesInSection(section string) (all []string) {
	candidates := settings
	if name, ok := strings.CutPrefix(section, tenantsSection+"."); ok && tenant.ValidName(name) {
		candidates = settingsForTenant(name)
	}
	for _, s := range candidates {
		if s.section() == section {
			all = append(all, s.name())
		}
	}
	return all
}

// describeAllowedKeys lists the valid keys of a section for an error message.
func describeAllowedKeys(section string) string {
	if section != "" {
		return " in [" + section + "]: " + strings.Join(namesInSection(section), ", ")
	}
	all := namesInSection("")
	for _, s := range settings {
		if table := "[" + s.section() + "]"; s.section() != "" && !slices.Contains(all, table) {
			all = append(all, table)
		}
	}
	return ": " + strings.Join(append(all, "["+tenantsSection+".NAME]"), ", ")
}

// set parses and stores a value, overriding earlier sources.
func (l *loader) set(s setting, raw rawValue) {
	value, err := s.kind.parse(raw.text)
	if err != nil {
		l.rejectValue(s, raw, err.Error())
		return
	}
	s.field(&l.config).Set(reflect.ValueOf(value))
	l.values[s.key] = raw
}

// rejectValue records a validation error that includes the allowed values.
func (l *loader) rejectValue(s setting, raw rawValue, reason string) {
	l.addError(raw, "%s = %s: %s; allowed: %s", s.key, quote(raw.text), reason, s.describeAllowed())
}

func (l *loader) addError(raw rawValue, format string, args ...any) {
	err := fmt.Errorf(format, args...)
	if raw.source != "" {
		err = fmt.Errorf("%s: %w", raw.source, err)
	}
	l.errs = append(l.errs, lineError{raw.line, err})
}

// err joins the recorded errors: those from the file in line order, then all others.
func (l *loader) err() error {
	slices.SortStableFunc(l.errs, func(a, b lineError) int {
		return cmp.Compare(cmp.Or(a.line, math.MaxInt), cmp.Or(b.line, math.MaxInt))
	})
	var all []error
	for _, p := range l.errs {
		all = append(all, p.err)
	}
	return errors.Join(all...)
}

// quote quotes text for an error message, truncating it if necessary.
func quote(text string) string {
	const maxLength = 120
	if len(text) > maxLength {
		return strconv.Quote(text[:maxLength]) + "…"
	}
	return strconv.Quote(text)
}
