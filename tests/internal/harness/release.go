package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// latestReleaseFile names the commit of the release before VERSION, and is relative to Root.
const latestReleaseFile = "tests/compat/releases/testdata/LATEST"

const firstReleaseCommit = "e1dfccff686a4c11903a9933f931ee7c7edac0f3"

// Release is a built version of the product, in a directory that every user can read.
type Release struct {
	Root      string // has the Composer packages in composer/, as a checkout does
	Binary    string
	Extension string
}

// CurrentVersion returns the version of the code under test.
func CurrentVersion(t testing.TB) string {
	t.Helper()
	version, err := os.ReadFile(filepath.Join(Root, "VERSION"))
	Must(t, err)
	return strings.TrimSpace(string(version))
}

// CurrentBuild returns the code under test. Only its Root may be inaccessible to other users.
func CurrentBuild() Release { return Release{Root: Root, Binary: Binary, Extension: Extension} }

var errNoHistory = errors.New("the Git history lacks the release: run git fetch --unshallow")

var buildPreviousRelease = sync.OnceValues(func() (Release, error) {
	commit, err := os.ReadFile(filepath.Join(Root, latestReleaseFile))
	if err != nil {
		return Release{}, err
	}
	return BuildRelease(strings.TrimSpace(string(commit)))
})

var buildFirstRelease = sync.OnceValues(func() (Release, error) { return BuildRelease(firstReleaseCommit) })

// PreviousRelease returns the last release, with which the code under test must work side by side.
func PreviousRelease(t testing.TB) Release {
	t.Helper()
	return requireRelease(t, buildPreviousRelease)
}

// FirstRelease returns 0.1.0, for tests that depend on what later releases have added.
func FirstRelease(t testing.TB) Release {
	t.Helper()
	return requireRelease(t, buildFirstRelease)
}

// requireRelease builds a release from the Git history, which makes the test a slow one.
// Without the history, it skips the test, or fails it in CI.
func requireRelease(t testing.TB, build func() (Release, error)) Release {
	t.Helper()
	check.Slow(t)
	RequirePHP(t)
	release, err := build()
	if errors.Is(err, errNoHistory) {
		check.SkipUnlessCI(t, err.Error())
	}
	Must(t, err)
	return release
}

// BuildRelease builds a commit of this repository. All test packages share the build, in the user's cache.
func BuildRelease(commit string) (Release, error) {
	if exec.Command("git", "-C", Root, "cat-file", "-e", commit+"^{commit}").Run() != nil {
		return Release{}, errNoHistory
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return Release{}, err
	}
	phpVersion, err := exec.Command("php-config", "--version").Output()
	if err != nil {
		return Release{}, fmt.Errorf("run php-config: %w", err)
	}
	source := filepath.Join(cache, "coatcheck/releases", commit+"-php"+strings.TrimSpace(string(phpVersion)))
	if err := os.MkdirAll(source, 0o755); err != nil {
		return Release{}, err
	}
	lock, err := os.Open(source)
	if err != nil {
		return Release{}, err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return Release{}, fmt.Errorf("lock %s: %w", source, err)
	}
	root := filepath.Join(Dir, "release-"+commit[:8])
	build := exec.Command("bash", "-euo", "pipefail", "-c", buildReleaseScript, "build", Root, commit, root)
	build.Dir = source
	build.Env = append(Environment(), "MODULES_DIR=", "MAKEFLAGS=")
	if out, err := build.CombinedOutput(); err != nil {
		return Release{}, fmt.Errorf("build %s: %w\n%s", commit, err, out)
	}
	return Release{Root: root, Binary: filepath.Join(root, "coatcheck"), Extension: filepath.Join(root, "coatcheck.so")}, nil
}

// buildReleaseScript takes the repository, the commit, and the directory for the result.
const buildReleaseScript = `
if [[ ! -e bin/complete ]]; then
	git init -q
	git fetch -q --depth 1 "$1" "$2"
	git checkout -q --force FETCH_HEAD
	make build ext
	touch bin/complete
fi
mkdir -p "$3"
cp -r --parents composer tests/compat/packages "$3"
cp bin/coatcheck phpext-shim/modules/coatcheck.so "$3"
chmod -R a+rX "$3"
`
