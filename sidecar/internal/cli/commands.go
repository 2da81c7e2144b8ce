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
	addGroup(root, "Daemon", newServe(), newCheckConfig())
	addGroup(root, "Monitoring and troubleshooting", newPing(), newStatus(), newTop(), newDoctor(), newContention())
	addGroup(root, "Sessions, locks and values", newSessions(), newLock(), newLocks(), newKV())
	addGroup(root, "Migration", newImport(), newExport())
	addGroup(root, "Backup and recovery", newBackup(), newRestore(), newJournal())
	addGroup(root, "Cluster", newMembers(), newCluster())

	const otherGroup = "Other"
	addGroup(root, otherGroup)
	root.SetHelpCommandGroupID(otherGroup)
	root.SetCompletionCommandGroupID(otherGroup)
	root.AddCommand(newExitCodes())
	return root
}

// addGroup adds commands that the help lists under one heading, which is also the group's ID.
func addGroup(root *cobra.Command, heading string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: heading, Title: heading + ":"})
	for _, cmd := range commands {
		cmd.GroupID = heading
		root.AddCommand(cmd)
	}
}
