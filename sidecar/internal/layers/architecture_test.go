package layers

import (
	"os"
	"regexp"
	"testing"
)

func TestArchitectureDoc_ReferencesExistingPaths(t *testing.T) {
	page, err := os.ReadFile("../../../docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	for dir, pattern := range map[string]string{
		"../../../": "`((?:sidecar|phpext-shim)/[^`]+)`", // paths from the repository root
		"../":       "(?m)^\\| `([a-z/]+)` \\|",          // rows of the package table
	} {
		references := regexp.MustCompile(pattern).FindAllStringSubmatch(string(page), -1)
		if len(references) < 20 {
			t.Errorf("%s matches only %d references; update this test if the format changed", pattern, len(references))
		}
		for _, reference := range references {
			if _, err := os.Stat(dir + reference[1]); err != nil {
				t.Errorf("architecture.md references a missing path: %v", err)
			}
		}
	}
}
