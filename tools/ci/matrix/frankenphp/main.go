// Command frankenphp serves PHP scripts with the FrankenPHP library, without Caddy. It is a module of
// its own, so that the daemon does not depend on FrankenPHP. tools/ci/matrix/run.sh builds it.
package main

import (
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"

	"github.com/dunglas/frankenphp"
)

var (
	root    = flag.String("root", ".", "the document root")
	script  = flag.String("script", "index.php", "the script that serves all requests")
	threads = flag.Int("threads", 4, "the number of threads that serve requests")
	worker  = flag.Bool("worker", false, "run the script in worker mode")
)

func main() {
	flag.Parse()
	log.Fatal(serve())
}

// serve accepts connections on the listener that it inherits as file descriptor 3.
func serve() error {
	listener, err := net.FileListener(os.NewFile(3, "listener"))
	if err != nil {
		return fmt.Errorf("use the inherited listener: %w", err)
	}
	options := []frankenphp.Option{frankenphp.WithNumThreads(*threads)}
	if *worker {
		options = []frankenphp.Option{
			frankenphp.WithNumThreads(*threads + 1), // FrankenPHP reserves one for other scripts
			frankenphp.WithWorkers("worker", filepath.Join(*root, *script), *threads),
		}
	}
	if err := frankenphp.Init(options...); err != nil {
		return fmt.Errorf("start FrankenPHP: %w", err)
	}
	return http.Serve(listener, http.HandlerFunc(handle))
}

func handle(w http.ResponseWriter, original *http.Request) {
	request := original.Clone(original.Context())
	request.URL.Path = "/" + *script
	request, err := frankenphp.NewRequestWithContext(request,
		frankenphp.WithRequestResolvedDocumentRoot(*root), frankenphp.WithOriginalRequest(original))
	if err == nil {
		err = frankenphp.ServeHTTP(w, request)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}
