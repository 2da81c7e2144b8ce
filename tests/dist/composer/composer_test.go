// Package composer tests which framework versions Composer accepts beside the packages.
package composer

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// symfonyProject takes the repository's root and a Symfony version. The components are stubs, so
// that the test needs no network and can use versions that do not exist yet.
const symfonyProject = `{
	"require": {"coatcheck/symfony": "*", "symfony/framework-bundle": "*"},
	"minimum-stability": "dev",
	"repositories": [
		{"packagist.org": false},
		{"type": "path", "url": "%[1]s/composer/{client,symfony}"},
		{"type": "package", "package": [
			{"type": "metapackage", "name": "symfony/cache", "version": "%[2]s"},
			{"type": "metapackage", "name": "symfony/framework-bundle", "version": "%[2]s",
				"require": {"symfony/cache": "self.version"}}
		]}
	]
}`

// FrameworkBundle requires symfony/cache, so a bound on it also affects applications that use the
// bundle only for sessions.
func TestSymfonyBundle_AcceptsFutureMinorVersions(t *testing.T) {
	for _, version := range []string{"8.2.0", "8.4.0"} {
		if output, err := resolveWithSymfony(t, version); err != nil {
			t.Errorf("Composer rejected Symfony %s: %v\n%s", version, err, output)
		}
	}
}

func TestSymfonyBundle_RejectsNextMajorVersion(t *testing.T) {
	output, err := resolveWithSymfony(t, "9.0.0")
	if err == nil || !strings.Contains(output, "conflicts with symfony/cache") {
		t.Errorf("Composer reported no conflict with Symfony 9: %v\n%s", err, output)
	}
}

func resolveWithSymfony(t *testing.T, version string) (string, error) {
	t.Helper()
	check.Slow(t)
	root, err := check.FindRoot()
	check.Must(t, err)
	dir := t.TempDir()
	project := fmt.Appendf(nil, symfonyProject, root, version)
	check.Must(t, os.WriteFile(filepath.Join(dir, "composer.json"), project, 0o600))

	cmd := exec.CommandContext(t.Context(), check.RequireProgram(t, "composer"), "update", "--dry-run", "--no-interaction")
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "COMPOSER_HOME="+t.TempDir())
	output, err := cmd.CombinedOutput()
	return string(output), err
}
