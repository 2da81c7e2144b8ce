package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

// serviceDataDir must match the systemd unit.
const serviceDataDir = "/var/lib/coatcheck"

func addDataFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "data", cmp.Or(os.Getenv("COATCHECK_DATA"), serviceDataDir), "data `DIR` of the daemon (COATCHECK_DATA)")
}

func newBackup() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Create an online backup",
		Long: `Write a point-in-time backup of the data directory to FILE, or to standard
output if FILE is -. The daemon can keep running.

Backups contain every user's session, so treat them as credentials. A backup of
encrypted data is also encrypted.`,
		Example: "  coatcheck backup /backup/coatcheck.tar\n  coatcheck backup - | zstd > /backup/coatcheck.tar.zst",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "-" {
				_, err := journal.Backup(dir, cmd.OutOrStdout())
				return wrapFailure(err)
			}
			var size int64
			err := fsutil.Replace(args[0], func(f *os.File) (err error) {
				size, err = journal.Backup(dir, f)
				return err
			})
			if err != nil {
				return wrapFailure(err)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s: %s\n", args[0], formatMegabytes(size))
			return err
		},
	}
	addDataFlag(cmd, &dir)
	return cmd
}

func formatMegabytes(n int64) string { return fmt.Sprintf("%.1f MB", float64(n)/1e6) }

func newRestore() *cobra.Command {
	var f journalOptions
	var dir string
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore the data directory from a backup",
		Long: `Restore the data directory from FILE, or from standard input if FILE is -.

The backup is staged and verified first; a corrupt backup changes nothing. The
coatcheck service is then restarted to load it, and PHP requests wait during the
restart. All writes since the backup are lost, so consider taking another backup
first.

If you do not use systemd, or --data is not the service's directory, restart the
daemon manually.`,
		Example: "  coatcheck restore /backup/coatcheck.tar",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			in := cmd.InOrStdin()
			if args[0] != "-" {
				file, err := os.Open(args[0])
				if err != nil {
					return wrapFailure(err)
				}
				defer file.Close()
				in = file
			}
			return f.restore(cmd, in, dir)
		},
	}
	addDataFlag(cmd, &dir)
	f.addKeyFileFlag(cmd)
	return cmd
}

func (f *journalOptions) restore(cmd *cobra.Command, in io.Reader, dir string) error {
	keys, err := f.loadKeys()
	if err != nil {
		return wrapFailure(err)
	}
	report, err := journal.Restore(dir, in, keys)
	if err == nil && report.Corruption != nil {
		err = fmt.Errorf("the backup is corrupt (%s, offset %d: %w); nothing was changed",
			filepath.Base(report.Corruption.File), report.Corruption.Offset, report.Corruption.Err)
	}
	if err != nil {
		return wrapFailure(err)
	}
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "the backup is valid: %d records\n", report.Records)
	if filepath.Clean(dir) == serviceDataDir {
		// systemd is optional. The check below detects whether the daemon restarted.
		_ = exec.CommandContext(cmd.Context(), "systemctl", "try-restart", "coatcheck.service").Run()
	}
	if journal.HasStagedBackup(dir) {
		fmt.Fprintf(out, "restart the daemon that uses %s to complete the restore\n", dir)
		return nil
	}
	fmt.Fprintln(out, "restore complete")
	return nil
}
