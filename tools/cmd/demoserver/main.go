// Command demoserver serves a document root through php-fpm, so that the demo runs without nginx.
// It is not intended for production.
package main

import (
	"flag"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/coatcheck/coatcheck/tools/demoserver"
)

func main() {
	var cfg demoserver.Config
	address := flag.String("listen", "127.0.0.1:8131", "`host:port` to listen on")
	flag.StringVar(&cfg.Docroot, "docroot", "", "`directory` to serve (required)")
	flag.StringVar(&cfg.FPMAddress, "fpm", "", "`address` of php-fpm: unix:/path or host:port (required)")
	flag.Parse()

	if err := serve(*address, cfg); err != nil {
		slog.Error("demo server failed", "error", err)
		os.Exit(1)
	}
}

func serve(address string, cfg demoserver.Config) error {
	handler, err := demoserver.Open(cfg)
	if err != nil {
		return err
	}
	defer handler.Close()
	server := &http.Server{
		Addr:              address,
		Handler:           handler,
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    32 << 10,
	}
	return server.ListenAndServe()
}
