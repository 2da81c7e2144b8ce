package runner

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A step records its name, and does what the test has put in bin/NAME.
const stepScript = `#!/bin/sh
echo "$1" >>bin/executed
[ ! -f "bin/$1" ] || . "bin/$1"
`

// candidate is a Git repository in which the steps of test-all.sh take no time.
type candidate struct {
	*testing.T
	dir string
}

func newCandidate(t *testing.T) candidate {
	check.RequireProgram(t, "git")
	t.Setenv("XDG_CACHE_HOME", t.TempDir()) // these tests may run as a step, while its run holds the lock
	t.Setenv("SOAK_DURATION", "")
	c := candidate{T: t, dir: t.TempDir()}
	writeFiles(t, c.dir, map[string]string{
		".gitignore":           "/bin/\n",
		"Makefile":             "test:\n\t./step $(SUITE)\nlint:\n\t./step lint\n",
		"step":                 stepScript,
		"bin/executed":         "",
		"tools/ci/test.sh":     readScript(t, "test.sh"),
		"tools/ci/test-all.sh": readScript(t, "test-all.sh"),
	})
	c.mustRun("git init -q")
	c.commit(nil)
	return c
}

func (c candidate) mustRun(line string) string {
	c.Helper()
	output, status := run(c.T, c.dir, line)
	if status != 0 {
		c.Fatalf("%s: exit status %d:\n%s", line, status, output)
	}
	return output
}

func (c candidate) commit(files map[string]string) {
	c.Helper()
	writeFiles(c.T, c.dir, files)
	c.mustRun("git add -A && git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -qm change")
}

// testAll runs the script in its own process group, and returns its output and the steps that it executed.
func (c candidate) testAll(arguments string, wantStatus int) (output string, executed []string) {
	c.Helper()
	output, status := run(c.T, c.dir, ": >bin/executed; setsid -w tools/ci/test-all.sh "+arguments)
	if status != wantStatus {
		c.Fatalf("exit status %d, want %d:\n%s", status, wantStatus, output)
	}
	return output, strings.Fields(c.mustRun("cat bin/executed"))
}

func (c candidate) checkRow(output, step, result string) {
	c.Helper()
	_, table, _ := strings.Cut(output, "\nstep ")
	commit := strings.TrimSpace(c.mustRun("git rev-parse --short=8 HEAD"))
	if !regexp.MustCompile(`\n` + step + ` +` + commit + ` +\d+ s  ` + result + `\n`).MatchString(table) {
		c.Errorf("the table does not show %s as %q on %s:\n%s", step, result, commit, output)
	}
}

func TestAll_RunsEverySuite(t *testing.T) {
	c := newCandidate(t)
	_, executed := c.testAll("", 0)
	suites := regexp.MustCompile(`(?m)^  (\S+)`).FindAllStringSubmatch(c.mustRun("tools/ci/test.sh list"), -1)
	want := []string{"lint"}
	for _, suite := range suites {
		if suite[1] != "memory" { // part of all-memory
			want = append(want, suite[1])
		}
	}
	slices.Sort(want)
	slices.Sort(executed)
	if !slices.Equal(executed, want) {
		t.Errorf("executed %v, want %v", executed, want)
	}
}

func TestAll_ContinuesAfterFailureAndResumes(t *testing.T) {
	check.Slow(t)
	c := newCandidate(t)
	writeFiles(t, c.dir, map[string]string{
		"bin/race":     "exit 1",
		"bin/seeds":    "tools/ci/test.sh packages", // which needs a command that is not on the PATH
		"bin/portable": "kill -TERM 0",
	})
	c.commit(map[string]string{"tools/ci/test.sh": strings.Replace(readScript(t, "test.sh"), "require phpunit", "require no-phpunit", 1)})
	output, _ := c.testAll("", 130)
	c.checkRow(output, "race", "FAILED")
	c.checkRow(output, "deb", "passed")
	c.checkRow(output, "seeds", "not run: no-phpunit is not installed.*")
	c.checkRow(output, "portable", "interrupted")

	c.mustRun("rm bin/race bin/seeds bin/portable")
	_, executed := c.testAll("", 0)
	if want := []string{"seeds", "race", "portable", "fuzz"}; !slices.Equal(executed, want) {
		t.Errorf("resumed with %v, want %v", executed, want)
	}
	if _, executed = c.testAll("deb", 0); !slices.Equal(executed, []string{"deb"}) {
		t.Errorf("executed %v, want only the named step", executed)
	}
}

func TestAll_RepeatsStepsThatRunChangedCode(t *testing.T) {
	check.Slow(t)
	c := newCandidate(t)
	c.testAll("", 0)
	for _, change := range []struct{ file, repeated, kept string }{
		{file: "composer/client/tests/ClientTest.php", repeated: "lint", kept: "full"},
		{file: "sidecar/cmd/main_test.go", repeated: "lint", kept: "race"},
		{file: "composer/client/README.md", repeated: "lint", kept: "full"},
		{file: "composer/client/src/Client.php", repeated: "matrix", kept: "race"},
		{file: "phpext-shim/coatcheck.c", repeated: "all-memory", kept: "race"},
		{file: "sidecar/cmd/main.go", repeated: "race", kept: "seeds"},
		{file: "sidecar/internal/cluster/replica/eviction.go", repeated: "soak-limit", kept: "soak"},
		{file: "sidecar/internal/store/layout/layout.go", repeated: "soak", kept: "matrix"},
		{file: "tools/dev/install.sh", repeated: "fresh", kept: "soak"},
		{file: "VERSION", repeated: "soak"},
		{file: "sidecar/internal/cluster/replica/b.go", repeated: "seeds"},
	} {
		c.commit(map[string]string{change.file: "package replica\n"})
		c.testAll("table", 1)
		_, executed := c.testAll("", 0)
		if !slices.Contains(executed, change.repeated) || slices.Contains(executed, change.kept) {
			t.Errorf("%+v: executed %v", change, executed)
		}
	}
}

func TestAll_IgnoresSelectionOfTests(t *testing.T) {
	c := newCandidate(t)
	writeFiles(t, c.dir, map[string]string{"bin/race": `test -n "$TEST"`})
	output, _ := run(t, c.dir, "MAKEFLAGS=i TEST=TestOne tools/ci/test-all.sh race")
	c.checkRow(output, "race", "FAILED")
}

func TestAll_AcceptsOnlyALongerSoak(t *testing.T) {
	check.Slow(t)
	c := newCandidate(t)
	writeFiles(t, c.dir, map[string]string{"bin/soak": `test "$SOAK_DURATION" = 2h`, "bin/soak-limit": `test -z "$SOAK_DURATION"`})
	t.Setenv("SOAK_DURATION", "2h")
	output, _ := c.testAll("soak soak-limit", 1)
	c.checkRow(output, "soak", "passed")
	c.checkRow(output, "soak-limit", "passed")
	t.Setenv("SOAK_DURATION", "10m")
	if output, executed := c.testAll("soak", 2); len(executed) > 0 {
		t.Errorf("executed %v:\n%s", executed, output)
	}
}

func TestAll_RejectsConcurrentRun(t *testing.T) {
	check.Slow(t)
	c := newCandidate(t)
	writeFiles(t, c.dir, map[string]string{"bin/race": "tools/ci/test-all.sh deb 2>&1 | grep 'another run'"})
	output, _ := c.testAll("race", 1)
	c.checkRow(output, "race", "passed")
}

func TestAll_RejectsUncommittedChanges(t *testing.T) {
	c := newCandidate(t)
	writeFiles(t, c.dir, map[string]string{"bin/race": "touch new.php"})
	output, _ := c.testAll("race", 1)
	c.checkRow(output, "race", "FAILED: the checkout changed during the step")
	if output, executed := c.testAll("", 2); len(executed) > 0 {
		t.Errorf("executed %v:\n%s", executed, output)
	}
}
