package phpsession

import "strings"

// Finder looks for strings and numbers at key paths, which may also lead through the properties of
// objects, and through strings that hold a serialized object, such as Symfony's security token.
type Finder struct {
	format Format
	paths  []keyPath
}

// NewFinder returns a Finder for the given key paths.
func NewFinder(format Format, keys string) Finder {
	return Finder{format: format, paths: parseKeyPaths(keys)}
}

// Values returns the texts that a session has at the paths, which may alias data. Encrypted data and
// unsupported formats have none.
func (f Finder) Values(data string) []string { return appendValues(nil, data, f.format, f.paths, 0) }

func appendValues(texts []string, value string, format Format, paths []keyPath, depth int) []string {
	if format == FormatPHPSerialize && strings.HasPrefix(value, "s:") {
		value = format.scalarText(value)
	}
	c, ok := format.openContainer(value)
	if !ok || depth == maxPathDepth {
		return texts
	}
	for _, e := range c.entries {
		// PHP prefixes a property that is not public with its class or an asterisk, between NULs.
		name := e.key[strings.LastIndexByte(e.key, 0)+1:]
		declaredBy, nested := matchKey(paths, name)
		if declaredBy != "" {
			texts = append(texts, format.valueFormat().scalarText(e.value))
		}
		if len(nested) > 0 {
			texts = appendValues(texts, e.value, format.valueFormat(), nested, depth+1)
		}
	}
	return texts
}
