package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// Nginx is a web server with nginx's default buffers.
type Nginx struct {
	*Process
	Socket string
}

// StartNginx serves docroot through the pool that was started in dir.
func StartNginx(t testing.TB, dir, docroot string) *Nginx {
	t.Helper()
	socket := filepath.Join(dir, "web.sock")
	config := filepath.Join(dir, "nginx.conf")
	Must(t, os.WriteFile(config, fmt.Appendf(nil, nginxConfig, socket, docroot, filepath.Join(dir, "fpm.sock")), 0o644))
	cmd := exec.Command(check.RequireProgram(t, "nginx"), "-p", dir, "-c", config, "-e", "stderr")
	process := StartProcess(t, filepath.Join(dir, "nginx.log"), cmd)
	process.AwaitSocket(t, socket)
	return &Nginx{Process: process, Socket: socket}
}

// nginx runs as root because php-fpm's socket is owned by the user who runs the tests.
const nginxConfig = `user root; daemon off; worker_processes 1; pid nginx.pid; error_log stderr;
events {}
http {
	access_log off;
	client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
	uwsgi_temp_path uwsgi; scgi_temp_path scgi;
	server {
		listen unix:%s;
		root %s;
		index index.php;
		location / {
			try_files $uri $uri/ /index.php$is_args$args;
		}
		location ~ \.php$ {
			try_files $fastcgi_script_name =404;
			include /etc/nginx/fastcgi_params;
			fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name;
			fastcgi_pass unix:%s;
		}
	}
}
`
