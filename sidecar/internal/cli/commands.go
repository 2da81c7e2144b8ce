// Package cli implements the commands of the coatcheck program.
package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
)

// Version is written by tools/packaging/version.sh. It is a variable so that tests can link another.
var Version = "0.1.0"

// Run executes a command line, without the program name, and returns its exit code.
func Run(args []string, in io.Reader, out, errOut io.Writer) int {
	root := NewRoot()
	root.SetArgs(args)
	root.SetIn(in)
	root.SetOut(out)
	root.SetErr(errOut)
	err := root.Execute()
	if err == nil {
		return exitOK
	}
	return printError(errOut, err)
}

// printError prints why a command has failed, and returns its exit code.
func printError(errOut io.Writer, err error) int {
	exit, ok := errors.AsType[*exitError](err)
	if !ok {
		exit = &exitError{exitUsage, err}
	}
	if exit.err != nil {
		fmt.Fprintln(errOut, "coatcheck:", escapeControls(exit.err.Error()))
	}
	return exit.code
}

// showHelp is the action for command groups. Without one, cobra accepts unknown subcommands.
func showHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// NewRoot returns the tree of all commands.
func NewRoot() *cobra.Command {
	root := &cobra.Command{
		Use:           "coatcheck",
		Short:         "Session, lock and cache daemon for PHP",
		Example:       "  coatcheck serve --socket /run/coatcheck/coatcheck.sock\n  coatcheck lock run nightly -- /usr/local/bin/nightly",
		Version:       Version,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(
		newServe(), newCheckConfig(), newPing(), newStatus(), newTop(), newDoctor(),
		newKV(), newLock(), newLocks(), newContention(), newSessions(),
		newBackup(), newRestore(), newImport(), newExport(), newJournal(),
		newMembers(), newCluster(), newExitCodes(),
	)
	return root
}
