package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

// serviceData is the data directory of the systemd unit.
const serviceData = "/var/lib/coatcheck"

// addData adds the flag for the data directory.
func addData(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "data", cmp.Or(os.Getenv("COATCHECK_DATA"), serviceData), "data `DIR` of the daemon (COATCHECK_DATA)")
}

func newBackup() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Copy the daemon's data to a file while it serves",
		Long: `Copy the data directory to a file for "coatcheck restore". The daemon can serve
meanwhile. The file contains everything as it was at one moment. If FILE is -,
the copy goes to standard output.

The file contains the sessions of all users, so protect it like passwords. If
the data is encrypted, the file is encrypted too.`,
		Example: "  coatcheck backup /backup/coatcheck.tar\n  coatcheck backup - | zstd > /backup/coatcheck.tar.zst",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "-" {
				_, err := journal.Backup(dir, cmd.OutOrStdout())
				return failed(err)
			}
			var size int64
			err := replace(args[0], func(f *os.File) (err error) {
				size, err = journal.Backup(dir, f)
				return err
			})
			if err != nil {
				return failed(err)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s: %s\n", args[0], megabytes(size))
			return err
		},
	}
	addData(cmd, &dir)
	return cmd
}

func megabytes(n int64) string { return fmt.Sprintf("%.1f MB", float64(n)/1e6) }

// replace writes a file of mode 0600. It appears, or replaces an earlier one, when it is complete
// and on the disk.
func replace(path string, write func(*os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(write(f), f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", f.Name(), err)
	}
	return os.Rename(f.Name(), path)
}

func newRestore() *cobra.Command {
	var f files
	var dir string
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Replace the daemon's data by a backup",
		Long: `Replace the daemon's data by a backup. If FILE is -, the backup is read from
standard input.

The command first unpacks the backup beside the data and checks it. If the
backup is damaged, nothing changes. Then the command restarts the service
coatcheck, which uses the restored data. Pages wait during the restart. Changes
made after the backup are lost. If you may need them, make another backup first.

Without systemd, or if --data is not the directory of the service, restart the
daemon yourself.`,
		Example: "  coatcheck restore /backup/coatcheck.tar",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			in := cmd.InOrStdin()
			if args[0] != "-" {
				file, err := os.Open(args[0])
				if err != nil {
					return failed(err)
				}
				defer file.Close()
				in = file
			}
			return f.restore(cmd, in, dir)
		},
	}
	addData(cmd, &dir)
	f.addKeys(cmd)
	return cmd
}

func (f *files) restore(cmd *cobra.Command, in io.Reader, dir string) error {
	keys, err := f.keys()
	if err != nil {
		return failed(err)
	}
	report, err := journal.Restore(dir, in, keys)
	if err == nil && report.Damage != nil {
		err = fmt.Errorf("the backup is damaged (%s, offset %d: %w); nothing was changed",
			filepath.Base(report.Damage.File), report.Damage.Offset, report.Damage.What)
	}
	if err != nil {
		return failed(err)
	}
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "the backup is valid: %d records\n", report.Records)
	if filepath.Clean(dir) == serviceData {
		// It fails where there is no systemd, and does nothing if the service does not run.
		_ = exec.CommandContext(cmd.Context(), "systemctl", "try-restart", "coatcheck.service").Run()
	}
	if journal.Restored(dir) {
		fmt.Fprintf(out, "restart the daemon of %s now, so that it uses the backup\n", dir)
		return nil
	}
	fmt.Fprintln(out, "the daemon uses the backup now")
	return nil
}
