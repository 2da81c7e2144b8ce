package apps

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Under php_admin_value, session_set_save_handler() returns true and has no effect.
const enforcedHandlerError = "set session.save_handler with php_value, not php_admin_value"

const registeringPage = `<?php
echo $_GET['output'] ?? '';
Coatcheck\Session\register(['prefix' => 'shop']);
echo 'handler: ', ini_get('session.save_handler');
`

func TestRegister_ThrowsIfPoolEnforcesHandler(t *testing.T) {
	t.Parallel()
	harness.Must(t, copyPackages())
	startPool := func(line string) *harness.Pool {
		dir := harness.NewDir(t)
		harness.Must(t, os.WriteFile(filepath.Join(dir, "index.php"), []byte(registeringPage), 0o644))
		ini := []string{
			"extension=" + harness.Extension, "display_errors=On", "html_errors=Off",
			"auto_prepend_file=" + filepath.Join(harness.Dir, "tests/compat/packages/bootstrap.php"),
		}
		return harness.StartPool(t, dir, harness.PoolConfig{Workers: 1, Ini: ini, Conf: []string{line}, Docroot: dir})
	}

	pool := startPool("php_value[session.save_handler] = files")
	pool.Get("", "index.php").MustBeOK(t)
	late := pool.Get("", "index.php", "output=early").MustWarn(t, "headers have already been sent")
	if !strings.HasSuffix(late.Body, "handler: files") {
		t.Errorf("want only PHP's warning after output has started, got %s", late)
	}

	// The extension would store the sessions, but without the prefix that keeps them from other sites.
	for _, handler := range []string{"files", "coatcheck"} {
		pool := startPool("php_admin_value[session.save_handler] = " + handler)
		pool.Get("", "index.php").MustWarn(t, "LogicException", enforcedHandlerError)
	}
}

func TestSymfony_ThrowsIfPoolEnforcesHandler(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	sessions := harness.NewDir(t)
	harness.MkdirForWorkers(t, sessions)
	for _, handler := range []string{"files", "coatcheck"} {
		conf := []string{"php_admin_value[session.save_handler] = " + handler, "php_value[session.save_path] = " + sessions}
		s := startSite(t, siteConfig{app: "symfony", workers: 1, extension: true, conf: conf})
		if _, err := s.newBrowser().get("/count"); err == nil {
			t.Fatalf("%s served the session instead of the bundle's handler", handler)
		}
		s.pool.AwaitOutput(t, enforcedHandlerError)
	}
}

func TestSymfony_AcceptsEnforcedHandlerUntilStageIsSet(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	conf := []string{"php_admin_value[session.save_handler] = files"}
	s := startSite(t, siteConfig{app: "symfony", workers: 1, conf: conf, env: map[string]string{"SHOP_SESSIONS": "file"}})
	const config = "coatcheck: {migration: {stage: '%env(default::STAGE)%'}}"
	harness.Must(t, os.WriteFile(filepath.Join(s.app, "coatcheck.yaml"), []byte(config), 0o644))
	b := s.newBrowser()
	b.expectBody("/count", "1")

	s.deploy(map[string]string{"SHOP_SESSIONS": "file", "STAGE": "shadow"})
	if _, err := b.get("/count"); err == nil {
		t.Fatal("a page was served without dual writes")
	}
	s.pool.AwaitOutput(t, enforcedHandlerError)
}
