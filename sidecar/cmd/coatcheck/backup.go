package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
)

// serviceDataDir must match the systemd unit.
const serviceDataDir = "/var/lib/coatcheck"

func addDataFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "data", cmp.Or(os.Getenv("COATCHECK_DATA"), serviceDataDir), "data `DIR` of the daemon (COATCHECK_DATA)")
}

type backupWriter struct {
	journalOptions
	source dumpReader
	dir    string // read instead of source, if set
}

func newBackup() *cobra.Command {
	var b backupWriter
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Create an online backup",
		Long: `Back up a standalone daemon, or a whole cluster through any of its nodes, to FILE
or to standard output if FILE is -. Run it as root or as the daemon's user.

The backup contains every write that was acknowledged before it began, but it is
not a point-in-time snapshot. If any data is unavailable, the command fails and
leaves an existing FILE unchanged.

Backups contain every user's session, so treat them as credentials. If the
daemon encrypts its data, --key-file is required to encrypt the backup.

With --data, the command instead copies the files of a standalone daemon, running
or not. That backup is point-in-time, and encrypted if the files are.`,
		Example: "  coatcheck backup /backup/coatcheck.tar\n  coatcheck backup - | zstd > /backup/coatcheck.tar.zst",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "-" {
				_, err := b.write(cmd.Context(), cmd.OutOrStdout())
				return wrapFailure(err)
			}
			// Cancellation lets fsutil.Replace remove its temporary file.
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			var size int64
			err := fsutil.Replace(args[0], func(f *os.File) (err error) {
				size, err = b.write(ctx, f)
				return err
			})
			if err != nil {
				return wrapFailure(err)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s: %s\n", args[0], formatMegabytes(size))
			return err
		},
	}
	b.source.addFlags(cmd.Flags())
	b.addKeyFileFlag(cmd)
	cmd.Flags().StringVar(&b.dir, "data", "", "copy the data `DIR` of a standalone daemon instead of using the socket")
	cmd.MarkFlagsMutuallyExclusive("data", "socket")
	cmd.MarkFlagsMutuallyExclusive("data", "key-file")
	return cmd
}

var errKeyRequired = errors.New("the data is encrypted at rest, so the backup must be too: pass --key-file (journal.key_file)")

// write writes the backup to w and returns the number of journal bytes in it.
func (b *backupWriter) write(ctx context.Context, w io.Writer) (size int64, err error) {
	if b.dir != "" {
		return journal.Backup(b.dir, w)
	}
	keys, err := b.loadKeys()
	if err != nil {
		return 0, err
	}
	archive, err := journal.NewArchive(w, keys)
	if err != nil {
		return 0, err
	}
	err = b.source.forEachRecord(ctx, func(record []byte, encrypted bool) error {
		if encrypted && keys == nil {
			return errKeyRequired
		}
		return archive.Append(record)
	})
	if err != nil {
		return 0, err
	}
	return archive.Close()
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
daemon manually.

To restore a cluster, stop all servers and empty their data directories. Restore
on one of them, start all, and run "coatcheck cluster bootstrap".`,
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
		if err := loadStagedBackup(cmd.Context()); err != nil {
			return wrapFailure(err)
		}
	}
	if journal.HasStagedBackup(dir) {
		fmt.Fprintf(out, "start or restart the daemon that uses %s to complete the restore\n", dir)
		return nil
	}
	fmt.Fprintln(out, "restore complete")
	return nil
}
