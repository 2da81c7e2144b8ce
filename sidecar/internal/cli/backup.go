package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/display"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func addDataFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "data", cmp.Or(os.Getenv("COATCHECK_DATA"), config.PackagedDataDir), "data `DIR` of the daemon (COATCHECK_DATA)")
}

type backupWriter struct {
	journalOptions
	source dumpReader

	allowEmpty bool
	keep       int
	maxAge     time.Duration
}

func newBackup() *cobra.Command {
	var b backupWriter
	cmd := &cobra.Command{
		Use:   "backup FILE | DIRECTORY --keep NUMBER",
		Short: "Create an online backup",
		Long: `Back up a standalone daemon, or a whole cluster through any of its nodes, to FILE
or to standard output if FILE is -. Run it as root or as the daemon's user.

The backup contains every write that was acknowledged before it began, but it is
not a point-in-time snapshot. If the data is unavailable or empty, or if
the backup cannot be read back, the command fails and leaves FILE unchanged.

With --keep, the backup is a new file in DIRECTORY. Once it has succeeded, all but
the latest NUMBER of these files are deleted.

Backups contain every user's session, so treat them as credentials. If the
daemon encrypts its data, --key-file is required to encrypt the backup.`,
		Example: "  coatcheck backup /backup/coatcheck.tar\n  (umask 077; coatcheck backup - | zstd > /backup/coatcheck.tar.zst)",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			err := b.run(cmd, args[0])
			switch {
			case errors.Is(err, journal.ErrEmptySource):
				err = fmt.Errorf("%w; if that is expected, pass --allow-empty", err)
			case errors.Is(err, journal.ErrMissingKey):
				err = fmt.Errorf("%w; pass --key-file", err)
			}
			return wrapFailure(err)
		},
	}
	b.source.addFlags(cmd.Flags())
	b.addKeyFileFlag(cmd)
	cmd.Flags().BoolVar(&b.allowEmpty, "allow-empty", false, "succeed even if there are no sessions, locks or values")
	cmd.Flags().IntVar(&b.keep, "keep", 0, "write into a directory, and keep this `NUMBER` of backups there")
	cmd.Flags().DurationVar(&b.maxAge, "max-age", 0, "have doctor warn when the last backup is older; 0 ends that (default: unchanged)")
	return cmd
}

var errKeyRequired = errors.New("the data is encrypted at rest, so the backup must be too: pass --key-file (journal.key_file)")

// stdoutNames are compared literally, so that nobody can plant a link to standard output.
var stdoutNames = []string{"-", "/dev/stdout", "/dev/fd/1"}

func (b *backupWriter) run(cmd *cobra.Command, path string) error {
	isSeries := cmd.Flags().Changed("keep")
	if (isSeries && b.keep < 1) || b.maxAge < 0 {
		return &exitError{exitUsage, errors.New("--keep must be at least 1, and --max-age must not be negative")}
	}
	if isSeries {
		lock, err := lockSeries(path)
		if err != nil {
			return err
		}
		defer lock.Close()
		path = filepath.Join(path, time.Now().UTC().Format(seriesNameLayout))
	}
	if err := b.write(cmd, path); err != nil {
		return err
	}
	var params wire.Pairs
	if cmd.Flags().Changed("max-age") {
		params = wire.Fields("max_age_ms", b.maxAge.Milliseconds())
	}
	if _, err := b.source.request(cmd.Context(), "server.record_backup", params); err != nil {
		cmd.PrintErrln("coatcheck: the backup is complete, but the daemon has not recorded it:", display.Escape(err.Error()))
	}
	if isSeries {
		return pruneSeries(path, b.keep)
	}
	return nil
}

func (b *backupWriter) write(cmd *cobra.Command, path string) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	keys, err := b.loadKeys()
	if err != nil {
		return err
	}
	backup := journal.Backup{Keys: keys, AllowEmpty: b.allowEmpty}
	meter := startByteProgress(cmd.ErrOrStderr(), "backing up")
	defer meter.stop()
	backup.Source = func(emit func([]byte) error) error { return b.readRecords(ctx, keys, meter, emit) }
	if slices.Contains(stdoutNames, path) {
		if isTerminal(out) {
			return errors.New("standard output is a terminal; redirect it to a file or a pipe")
		}
		_, err := backup.Stream(out)
		return err
	}
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is %w; name one, or pass - to write to standard output", path, fsutil.ErrNotRegular)
	}
	// Cancellation lets Save remove its temporary file.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	size, err := backup.Save(fsutil.OS{}, path)
	meter.stop()
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "%s: %s\n", path, display.FormatSize(size))
	return err
}

func (b *backupWriter) readRecords(ctx context.Context, keys *journal.Keys, meter progress, emit func(record []byte) error) error {
	return b.source.forEachRecord(ctx, func(record []byte, encrypted bool) error {
		if encrypted && keys == nil {
			return errKeyRequired
		}
		meter.add(len(record))
		return emit(record)
	})
}

func newRestore() *cobra.Command {
	var f journalOptions
	var dir string
	var keepCache, dryRun bool
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore the data directory from a backup",
		Long: `Restore the data directory from FILE, or from standard input if FILE is -.

The backup is staged and verified first; a corrupt backup changes nothing. The
coatcheck service is then restarted to load it, and PHP requests wait during the
restart. All writes since the backup are lost, so consider taking another backup
first. Cache entries are dropped, because they may be older than your database.
Locks without a lease are released, because their jobs may have ended.

If you do not use systemd, or --data is not the service's directory, restart the
daemon manually. A missing data directory is created, unless you are root.

To restore a cluster, run "systemctl stop coatcheck.socket coatcheck" on all
servers, and empty their data directories. Restore on one of them, start all, and
run "coatcheck cluster bootstrap".`,
		Example: "  coatcheck restore /backup/coatcheck.tar",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			in := cmd.InOrStdin()
			if args[0] != "-" {
				file, err := fsutil.Open(args[0])
				if err != nil {
					return wrapFailure(err)
				}
				defer file.Close()
				in = file
			}
			if dryRun {
				return wrapFailure(f.verifyBackup(cmd, in))
			}
			if keepCache {
				return f.restore(cmd, in, dir, journal.KeepCache)
			}
			return f.restore(cmd, in, dir, journal.DropCache)
		},
	}
	addDataFlag(cmd, &dir)
	f.addKeyFileFlag(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only verify the backup, in a temporary directory under TMPDIR")
	cmd.Flags().BoolVar(&keepCache, "keep-cache", false, "keep cache entries and locks without a lease; safe only if no application has run since the backup began")
	return cmd
}

// ensureDataDir creates dir if it is missing. Root cannot know which user has to own it.
func ensureDataDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		return nil // the restore reports any other error
	}
	if os.Geteuid() == 0 {
		return fmt.Errorf("the data directory %s does not exist; check --data, then run this command as the daemon's user, "+
			"or create the directory with that owner and mode 0700", dir)
	}
	if err := journal.MakeDir(dir); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	return nil
}

func (f *journalOptions) restore(cmd *cobra.Command, in io.Reader, dir string, cache journal.CachePolicy) error {
	keys, err := f.loadKeys()
	if err != nil {
		return wrapFailure(err)
	}
	if err := ensureDataDir(dir); err != nil {
		return wrapFailure(err)
	}
	if err := stageBackup(cmd, in, dir, keys, cache); err != nil {
		return wrapFailure(err)
	}
	out := cmd.OutOrStdout()
	if filepath.Clean(dir) == config.PackagedDataDir {
		meter := startProgress(cmd.ErrOrStderr(), "restarting the service", unknownTotal)
		err := loadStagedBackup(cmd.Context())
		meter.stop()
		if err != nil {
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

// stageBackup unpacks and replays a backup in dir.
func stageBackup(cmd *cobra.Command, in io.Reader, dir string, keys *journal.Keys, cache journal.CachePolicy) error {
	meter := startByteProgress(cmd.ErrOrStderr(), "verifying")
	report, err := journal.Restore(dir, io.TeeReader(in, meter), keys, cache)
	meter.stop()
	if keys == nil && errors.Is(err, journal.ErrMissingKey) {
		return fmt.Errorf("%w: the backup is encrypted; pass --key-file with the file that journal.key_file names", journal.ErrMissingKey)
	}
	if err != nil {
		return err
	}
	if report.Corruption != nil {
		return fmt.Errorf("the backup is corrupt (%s, offset %d: %w); nothing was changed",
			filepath.Base(report.Corruption.File), report.Corruption.Offset, report.Corruption.Err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "the backup is valid: %d records\n", report.Records)
	return nil
}

// verifyBackup takes the steps of a restore in a directory that no daemon uses.
func (f *journalOptions) verifyBackup(cmd *cobra.Command, in io.Reader) error {
	keys, err := f.loadKeys()
	if err != nil {
		return err
	}
	// An interrupted run must still remove its copy of the sessions.
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	dir, err := os.MkdirTemp("", "coatcheck-restore-")
	if err != nil {
		return fmt.Errorf("%w; set TMPDIR to a directory with room for the backup", err)
	}
	done := make(chan error, 1)
	go func() { done <- stageBackup(cmd, in, dir, keys, journal.KeepCache) }()
	select {
	case err = <-done:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	return errors.Join(err, os.RemoveAll(dir))
}
