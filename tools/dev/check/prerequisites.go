package check

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// SkipUnlessCI skips a test whose prerequisite is unavailable. In CI it fails the test instead.
//
// go test does not mention skipped tests, so the reason is also appended to the file that
// COATCHECK_TEST_SKIPS names, which tools/ci/test.sh summarizes.
func SkipUnlessCI(t testing.TB, reason string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatal(reason)
	}
	if path := os.Getenv("COATCHECK_TEST_SKIPS"); path != "" {
		file, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		Must(t, err)
		firstLine, _, _ := strings.Cut(reason, "\n")
		_, err = fmt.Fprintln(file, firstLine)
		Must(t, errors.Join(err, file.Close()))
	}
	t.Skip(reason)
}

// Slow leaves a long scenario to "make test SUITE=full". The quick tier runs with -short.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("long scenario: run make test SUITE=full")
	}
}

// IsExhaustive reports whether COATCHECK_TEST_LONG asks for scenarios that take minutes.
func IsExhaustive() bool { return os.Getenv("COATCHECK_TEST_LONG") != "" }

// Exhaustive leaves a scenario that is too long even for "full" to the chaos suites, which run
// before a release. tools/ci/test.sh must name the test in one of them.
func Exhaustive(t testing.TB) {
	t.Helper()
	if !IsExhaustive() {
		t.Skip("takes minutes: run make test SUITE='chaos chaos-cluster seeds'")
	}
}

// RequireRoot skips the test unless it runs as root, or fails it in CI. purpose completes the
// sentence "root is required to".
func RequireRoot(t testing.TB, purpose string) {
	t.Helper()
	if os.Geteuid() != 0 {
		SkipUnlessCI(t, "root is required to "+purpose)
	}
}

// RequireProgram returns the path of the first installed program in names. If there is none, it
// skips the test, or fails it in CI.
func RequireProgram(t testing.TB, names ...string) string {
	t.Helper()
	for _, name := range names {
		for _, dir := range []string{"", "/usr/sbin/", "/usr/local/sbin/"} {
			if path, err := exec.LookPath(dir + name); err == nil {
				return path
			}
		}
	}
	SkipUnlessCI(t, names[0]+" is not installed: run tools/dev/install.sh test")
	return ""
}

// FindRoot returns the repository's root: the nearest ancestor of the working directory that
// contains go.mod.
func FindRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
	}
	return "", errors.New("find the repository: no parent directory contains go.mod")
}

var findFPM = sync.OnceValues(func() (string, error) {
	root, err := FindRoot()
	if err != nil {
		return "", err
	}
	path, err := exec.Command(filepath.Join(root, "tools/dev/find-php-fpm.sh")).Output()
	return strings.TrimSpace(string(path)), err
})

// RequireFPM returns the path of the php-fpm that can load the extension. If it is not installed,
// it skips the test, or fails it in CI.
func RequireFPM(t testing.TB) string {
	t.Helper()
	path, err := findFPM()
	if err != nil {
		SkipUnlessCI(t, fmt.Sprintf("php-fpm was not found (%v): run tools/dev/install.sh build test", err))
	}
	return path
}
