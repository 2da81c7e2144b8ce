//go:build man

// With the man build tag, this program generates the man pages:
//
//	go run -tags man ./sidecar/cmd/coatcheck DIR
//
// Set SOURCE_DATE_EPOCH for a reproducible date.
package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra/doc"
)

// version is empty so that the man pages do not change with every release.
var version = ""

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go run -tags man ./sidecar/cmd/coatcheck DIR")
		os.Exit(exitUsage)
	}
	root := newRoot()
	root.DisableAutoGenTag = true
	header := &doc.GenManHeader{Section: "1", Source: "coatcheck", Manual: "coatcheck"}
	if err := doc.GenManTree(root, header, os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(exitFailed)
	}
}
