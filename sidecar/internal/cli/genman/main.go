// Command genman generates the man pages:
//
//	go run ./sidecar/internal/cli/genman DIR
//
// Set SOURCE_DATE_EPOCH for a reproducible date.
package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra/doc"

	"github.com/coatcheck/coatcheck/sidecar/internal/cli"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go run ./sidecar/internal/cli/genman DIR")
		os.Exit(2)
	}
	root := cli.NewRoot()
	root.Version = "" // so that the pages do not change with every release
	root.DisableAutoGenTag = true
	header := &doc.GenManHeader{Section: "1", Source: "coatcheck", Manual: "coatcheck"}
	if err := doc.GenManTree(root, header, os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
