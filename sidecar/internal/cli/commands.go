// Package cli implements the commands of the coatcheck program.
package cli

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coatcheck/coatcheck/sidecar/internal/display"
)

// Version is written by tools/packaging/version.sh. It is a variable so that tests can link another.
var Version = "0.3.0"

// Run executes a command line, without the program name, and returns its exit code.
func Run(args []string, in io.Reader, out, errOut io.Writer) int {
	root := NewRoot()
	root.SetArgs(args)
	root.SetIn(in)
	root.SetOut(out)
	root.SetErr(errOut)
	addBuiltinCommands(root)
	cmd, err := root.ExecuteC()
	if err == nil {
		return exitOK
	}
	code := printError(errOut, err)
	if toExitError(err).isUsageError() {
		printUsage(errOut, cmd)
	}
	return code
}

// printError prints why a command has failed, and returns its exit code.
func printError(errOut io.Writer, err error) int {
	exit := toExitError(err)
	if exit.err != nil {
		fmt.Fprintln(errOut, "coatcheck:", display.Escape(exit.err.Error()))
	}
	return exit.code
}

func printUsage(errOut io.Writer, cmd *cobra.Command) {
	usage := cmd.UseLine()
	if cmd.HasAvailableSubCommands() {
		usage += " [COMMAND]"
	}
	fmt.Fprintf(errOut, "Usage: %s\nSee '%s --help'.\n", usage, cmd.CommandPath())
}

// runGroup is the action of a command that only has subcommands. Without one, cobra would show the
// help and succeed for an unknown subcommand.
func runGroup(cmd *cobra.Command, args []string) error {
	if err := cobra.NoArgs(cmd, args); err != nil {
		return err
	}
	return cmd.Help()
}

// rejectArgsAndSuggest is like cobra.NoArgs, but names the intended command for the given guesses.
func rejectArgsAndSuggest(intended string, guesses ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		err := cobra.NoArgs(cmd, args)
		if err != nil && slices.Contains(guesses, args[0]) {
			return fmt.Errorf("%w; use %q", err, intended)
		}
		return err
	}
}

// addBuiltinCommands adds cobra's own commands, and makes them reject unknown arguments too. They
// capture the output of root, which must be set first.
func addBuiltinCommands(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		switch cmd.Name() {
		case "completion":
			cmd.RunE = runGroup
		case "help":
			cmd.Args = validateHelpTopic
		}
	}
}

func validateHelpTopic(help *cobra.Command, args []string) error {
	topic, rest, err := help.Root().Find(args)
	if err != nil {
		return err
	}
	return cobra.NoArgs(topic, rest)
}

// NewRoot returns the tree of all commands.
func NewRoot() *cobra.Command {
	root := &cobra.Command{
		Use:           "coatcheck",
		Short:         "Session, lock and cache daemon for PHP",
		Example:       "  coatcheck serve --socket /run/coatcheck/coatcheck.sock\n  coatcheck lock run nightly -- /usr/local/bin/nightly",
		Version:       describeVersion(),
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
	addGroup(root, otherGroup, newVersion())
	root.SetHelpCommandGroupID(otherGroup)
	root.SetCompletionCommandGroupID(otherGroup)
	root.AddCommand(newExitCodes())
	printUsage := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		cmd.Flags().VisitAll(hideSwitchValues)
		return printUsage(cmd)
	})
	return root
}

// hideSwitchValues drops the method by which pflag recognizes a switch, and prints [=true|false] after it.
func hideSwitchValues(f *pflag.Flag) {
	if f.Value.Type() == "bool" {
		f.Value = struct{ pflag.Value }{f.Value}
	}
}

// addGroup adds commands that the help lists under one heading, which is also the group's ID.
func addGroup(root *cobra.Command, heading string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: heading, Title: heading + ":"})
	for _, cmd := range commands {
		cmd.GroupID = heading
		root.AddCommand(cmd)
	}
}
