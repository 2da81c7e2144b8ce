package demoserver

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// startRealFPM starts php-fpm with two workers and returns its address.
func startRealFPM(t *testing.T) string {
	t.Helper()
	program := check.RequireFPM(t)
	dir := t.TempDir()
	conf := strings.ReplaceAll("[global]\ndaemonize = no\nerror_log = DIR/log\n[test]\nuser = root\nlisten = DIR/fpm.sock\npm = static\npm.max_children = 2\n"+
		"ping.path = /ping\n", "DIR", dir)
	if err := os.WriteFile(dir+"/conf", []byte(conf), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(program, "-F", "-n", "-R", "-y", dir+"/conf")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		cmd.Wait()
	})
	address := "unix:" + dir + "/fpm.sock"
	handler, err := Open(Config{FPMAddress: address, Docroot: dir})
	check.Must(t, err)
	defer handler.Close()
	check.Eventually(t, "php-fpm responds", func() bool { return handler.Ping(t.Context()) == nil })
	return address
}

func TestPHP_PopulatesSuperglobals(t *testing.T) {
	f := startServer(t, startRealFPM(t), nil)
	f.writeFile("sub/dump.php", `<?php echo json_encode(['server' => $_SERVER, 'get' => $_GET, 'post' => $_POST, 'cookie' => $_COOKIE]);`)
	body := "name=value&large=" + strings.Repeat("x", 1<<20)
	r, err := http.NewRequest(http.MethodPost, f.URL+"/sub/dump.php/extra%20path?a=1", io.MultiReader(strings.NewReader(body)))
	if err != nil {
		t.Fatal(err)
	}
	r.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Cookie": {"id=42"}}
	r.SetBasicAuth("user", "pass")
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var got struct {
		Server            map[string]any
		Get, Post, Cookie map[string]string
	}
	if err := json.NewDecoder(resp.Body).Decode(&got); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"SCRIPT_NAME": "/sub/dump.php", "PATH_INFO": "/extra path", "PHP_SELF": "/sub/dump.php/extra path",
		"SCRIPT_FILENAME": f.docroot + "/sub/dump.php", "REQUEST_URI": "/sub/dump.php/extra%20path?a=1", "REMOTE_ADDR": "127.0.0.1",
		"PHP_AUTH_USER": "user", "PHP_AUTH_PW": "pass", "CONTENT_LENGTH": fmt.Sprint(len(body)), "SERVER_NAME": "127.0.0.1",
	} {
		if got.Server[name] != want {
			t.Errorf("%s is %v, want %q", name, got.Server[name], want)
		}
	}
	if got.Get["a"] != "1" || got.Post["name"] != "value" || len(got.Post["large"]) != 1<<20 || got.Cookie["id"] != "42" {
		t.Errorf("$_GET = %v, count($_POST) = %d, $_COOKIE = %v", got.Get, len(got.Post), got.Cookie)
	}
}

func TestPHP_NeverExecutesUploads(t *testing.T) {
	f := startServer(t, startRealFPM(t), nil)
	f.writeFile("upload.jpg", `<?php echo 'RAN';`)
	f.writeFile("copy.php.bak", `<?php echo 'RAN';`)
	for _, target := range []string{
		"/upload.jpg", "/upload.jpg/x.php", "/upload.jpg%00.php", "/upload.jpg/.php", "/upload.jpg%2fx.php",
		"/copy.php.bak", "/copy.php.bak/x.php", "/index.php/upload.jpg", "/index.php/../upload.jpg/x.php",
	} {
		if _, body, _ := f.get(target); body == "RAN" {
			t.Errorf("%s was executed", target)
		}
	}
}

func TestPHP_ConcurrentRequestsAndWorkerCrashes(t *testing.T) {
	f := startServer(t, startRealFPM(t), nil)
	f.writeFile("page.php", `<?php echo 'early'; fastcgi_finish_request(); usleep(1000);`)
	f.writeFile("large.php", `<?php for ($i = 0; $i < 1000; $i++) { echo str_repeat('x', 5000); }`)
	f.writeFile("kill.php", `<?php exec('kill -9 ' . getmypid());`)
	f.writeFile("half.php", `<?php echo str_repeat('x', 20000); flush(); exec('kill -9 ' . getmypid());`)
	var clients sync.WaitGroup
	for range 16 {
		clients.Go(func() {
			for range 8 {
				if r, body, err := f.get("/page.php"); body != "early" || err != nil {
					t.Errorf("%d %q %v", r.StatusCode, body, err)
				}
			}
			if _, body, err := f.get("/large.php"); len(body) != 5_000_000 || err != nil {
				t.Errorf("%d bytes, %v", len(body), err)
			}
		})
	}
	clients.Wait()
	if err := f.Config.Handler.(*Handler).Ping(t.Context()); err != nil {
		t.Error(err)
	}
	r, err := http.Get(f.URL + "/half.php")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if b, err := io.ReadAll(r.Body); err == nil || errors.Is(err, io.EOF) || !bytes.HasPrefix(b, []byte("xxx")) {
		t.Errorf("read %d bytes, %v; want partial output and a read error", len(b), err)
	}
	r2, body, err := f.get("/kill.php")
	f.assertFailure(errTruncated, r2, body, err)
}
