//go:build !man

// Command coatcheck is the session, lock and cache daemon for PHP, and its administration CLI.
package main

import "os"

// version is set by the build.
var version = "dev"

func main() { os.Exit(run(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
