// Command coatcheck is the session, lock and cache daemon for PHP, and its administration CLI.
package main

import (
	"os"

	"github.com/coatcheck/coatcheck/sidecar/internal/cli"
)

func main() { os.Exit(cli.Run(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
