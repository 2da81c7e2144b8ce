package cli

import (
	"cmp"
	"fmt"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// commit is set by the linker to the output of tools/packaging/commit.sh.
var commit string

func newVersion() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this program",
		Long:    `Print the version of this program. "coatcheck status" shows that of the daemon.`,
		Example: "  coatcheck version",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), "coatcheck version", describeVersion())
			return wrapFailure(err)
		},
	}
}

// describeVersion returns the version, followed by the commit if that is known.
func describeVersion() string {
	if known := cmp.Or(commit, stampedCommit()); known != "" {
		return fmt.Sprintf("%s (commit %s)", Version, known)
	}
	return Version
}

// stampedCommit returns what a plain `go build` has recorded, in the format of commit.sh.
func stampedCommit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	var revision, suffix string
	for _, setting := range info.Settings {
		switch {
		case setting.Key == "vcs.revision":
			revision = setting.Value
		case setting.Key == "vcs.modified" && setting.Value == "true":
			suffix = "-dirty"
		}
	}
	return fmt.Sprintf("%.12s%s", revision, suffix)
}
