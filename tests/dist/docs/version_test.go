package docs

import (
	"maps"
	"os/exec"
	"testing"
)

func TestVersion_MatchesItsCopies(t *testing.T) {
	if output, err := exec.Command(repoRoot+"tools/packaging/version.sh", "--check").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, output)
	}
}

func TestTestingPage_ListsEveryStepOfTheRelease(t *testing.T) {
	steps := findMatches(t, `(?m)^([a-z0-9-]+) +(?:version|repository|daemon)\b`, readFile(t, "tools/ci/test-all.sh"), 20)
	rows := findMatches(t, "(?m)^\\| `([a-z0-9-]+)` \\|", readFile(t, "docs/internals/testing.md"), 20)
	if !maps.Equal(steps, rows) {
		t.Errorf("testing.md lists %v, but test-all.sh runs %v", rows, steps)
	}
}
