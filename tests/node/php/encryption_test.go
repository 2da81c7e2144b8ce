package php

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func buildCipherExtension(t *testing.T) string {
	t.Helper()
	includes, err := exec.Command(check.RequireProgram(t, "php-config"), "--includes").Output()
	harness.Must(t, err)
	extension := filepath.Join(t.TempDir(), "cipher.so")
	source := filepath.Join(harness.Root, "tests/node/php/testdata/cipher.c")
	args := append(strings.Fields(string(includes)), "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", extension, source)
	if output, err := exec.Command(check.RequireProgram(t, "cc"), args...).CombinedOutput(); err != nil {
		t.Fatalf("compile %s: %v\n%s", source, err, output)
	}
	return extension
}

func TestTouch_KeepsSessionThatAnotherExtensionEncrypts(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	harness.RequirePHP(t)
	d := harness.StartDaemon(t, "")
	cipher := buildCipherExtension(t)
	const page = `
		if (ini_get('session.save_handler') !== 'files') {
			coatcheck_session_settings();
		}
		session_id('visitor');
		session_start();
		echo $_SESSION['first_page'] ??= $argv[1];`
	visit := func(t *testing.T, dir, step, pageName string) string {
		t.Helper()
		handler := step
		if step != "files" && step != "coatcheck" {
			handler = "coatcheck_migration"
		}
		output, err := exec.Command("php", "-n", "-d", "extension="+harness.Extension, "-d", "extension="+cipher,
			"-d", "coatcheck.socket="+d.Socket(), "-d", "session.save_path="+dir, "-d", "error_log="+os.DevNull,
			"-d", "session.save_handler="+handler, "-d", "coatcheck.migration_handler=files", "-d", "coatcheck.migration_stage="+step,
			"-r", page, pageName).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", step, err, output)
		}
		return string(output)
	}

	for _, steps := range [][]string{
		{"files", "files", "files"},
		{"coatcheck", "coatcheck", "coatcheck"},
		{"files", "trial", "shadow", "shadow", "live", "live", "coatcheck"},
		{"coatcheck", "live", "shadow", "files"},
	} {
		t.Run(strings.Join(steps, ","), func(t *testing.T) {
			dir := t.TempDir()
			visit(t, dir, steps[0], "login")
			for _, step := range steps[1:] {
				if got := visit(t, dir, step, "home"); got != "login" {
					t.Fatalf("%s: first page = %q, want login", step, got)
				}
			}
		})
	}
}
