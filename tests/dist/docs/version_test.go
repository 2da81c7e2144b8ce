package docs

import (
	"os/exec"
	"testing"
)

func TestVersion_MatchesItsCopies(t *testing.T) {
	if output, err := exec.Command(repoRoot+"tools/packaging/version.sh", "--check").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, output)
	}
}
