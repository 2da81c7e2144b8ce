package phpsession

import "strings"

// keyPath is a declared path, with one pattern for each level of nesting.
type keyPath struct {
	source   string // as written by the application
	patterns []pattern
}

// pattern matches one array key. Its elements are the literals between wildcards.
type pattern []string

// parseKeyPaths parses a list such as `last_seen, uploads.*, app\.locale`. Commas separate paths,
// dots separate levels, an asterisk matches any run of bytes, and a backslash escapes the next
// byte. Every string is a valid list.
func parseKeyPaths(list string) []keyPath {
	var paths []keyPath
	for _, source := range splitUnescaped(list, ',') {
		path := keyPath{source: strings.TrimSpace(source)}
		if path.source == "" {
			continue
		}
		for _, level := range splitUnescaped(path.source, '.') {
			literals := splitUnescaped(level, '*')
			for i := range literals {
				literals[i] = unescape(literals[i])
			}
			path.patterns = append(path.patterns, literals)
		}
		paths = append(paths, path)
	}
	return paths
}

// splitUnescaped splits s at each unescaped separator. The parts retain their escapes.
func splitUnescaped(s string, separator byte) []string {
	var parts []string
	start := 0
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case separator:
			parts = append(parts, s[start:i])
			start = i + 1
		}
	}
	return append(parts, s[start:])
}

func unescape(s string) string {
	var literal strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+1 < len(s) {
			i++
		}
		literal.WriteByte(s[i])
	}
	return literal.String()
}

func (p pattern) matches(key string) bool {
	if len(p) == 1 {
		return key == p[0]
	}
	rest, found := strings.CutPrefix(key, p[0])
	for i := 1; found && i < len(p)-1; i++ {
		_, rest, found = strings.Cut(rest, p[i])
	}
	return found && strings.HasSuffix(rest, p[len(p)-1])
}

// matchKey returns the source of the path that declares key. If there is none, it returns the
// remainders of the paths that continue below key.
func matchKey(paths []keyPath, key string) (declaredBy string, nested []keyPath) {
	for _, path := range paths {
		if !path.patterns[0].matches(key) {
			continue
		}
		if len(path.patterns) == 1 {
			return path.source, nil
		}
		nested = append(nested, keyPath{source: path.source, patterns: path.patterns[1:]})
	}
	return "", nested
}
