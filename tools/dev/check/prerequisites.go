package check

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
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

// listFPMNames returns the names under which distributions install the php-fpm that matches
// php-config, and so the extension. See also tools/dev/find-php-fpm.sh.
var listFPMNames = sync.OnceValue(func() []string {
	version, err := exec.Command("php-config", "--version").Output()
	if err != nil { // without php-config there is no extension, so any version will do
		return []string{"php-fpm"}
	}
	major, rest, _ := strings.Cut(string(version), ".")
	minor, _, _ := strings.Cut(rest, ".")
	return []string{"php-fpm" + major + "." + minor, "php-fpm" + major + minor, "php-fpm"}
})

// RequireFPM returns the path of php-fpm. If it is not installed, it skips the test, or fails it
// in CI.
func RequireFPM(t testing.TB) string {
	t.Helper()
	return RequireProgram(t, listFPMNames()...)
}
