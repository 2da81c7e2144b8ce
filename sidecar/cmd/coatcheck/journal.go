package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// journalOptions holds the flags of commands that read a data directory directly.
type journalOptions struct {
	json    bool
	keyFile string
}

func (f *journalOptions) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON")
	f.addKeyFileFlag(cmd)
}

func (f *journalOptions) addKeyFileFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.keyFile, "key-file", "", "encryption key `FILE` (journal.key_file)")
}

// loadKeys returns nil if --key-file is not set.
func (f *journalOptions) loadKeys() (*journal.Keys, error) {
	if f.keyFile == "" {
		return nil, nil
	}
	return journal.LoadKeysAsOperator(f.keyFile)
}

func newJournal() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "journal",
		Short:   "Check or repair a data directory",
		Example: "  coatcheck journal check /var/lib/coatcheck",
		RunE:    showHelp,
	}
	cmd.AddCommand(newJournalCheck(), newJournalRepair())
	return cmd
}

func newJournalCheck() *cobra.Command {
	var f journalOptions
	cmd := &cobra.Command{
		Use:   "check DIR",
		Short: "Verify the integrity of a data directory",
		Long: `Replay a data directory read-only, as the daemon would at startup.

The directory must not be in use; to check a running daemon's data, use a copy.
Replay needs as much memory as the daemon. If corruption is found, the command
prints its location and the number of preceding valid records, and exits with 1.`,
		Example: "  coatcheck journal check /var/lib/coatcheck",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			keys, err := f.loadKeys()
			if err != nil {
				return wrapFailure(err)
			}
			r, err := journal.Check(args[0], keys)
			if err != nil {
				return wrapFailure(err)
			}
			return f.printReport(cmd, args[0], r)
		},
	}
	f.addFlags(cmd)
	return cmd
}

// printReport prints the result of a check, and returns an error if it found corruption.
func (f *journalOptions) printReport(cmd *cobra.Command, dir string, r journal.Report) error {
	if f.json {
		err := printJSON(cmd.OutOrStdout(), wire.Pairs{
			pair("ok", r.Corruption == nil), pair("files", r.Files), pair("records", r.Records),
			pair("torn", corruptionJSON(r.Torn)), pair("corruption", corruptionJSON(r.Corruption)),
		})
		if err == nil && r.Corruption != nil {
			err = &exitError{code: exitFailed}
		}
		return err
	}
	if d := r.Corruption; d != nil {
		return wrapFailure(fmt.Errorf("%s, offset %d: %w; %d valid records precede it; to discard the rest, run: coatcheck journal repair %s",
			d.File, d.Offset, d.Err, r.Records, dir))
	}
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "%s: %d files, %d records, no corruption\n", dir, r.Files, r.Records)
	if d := r.Torn; d != nil {
		fmt.Fprintf(out, "%s, offset %d: the last record is incomplete (%v); it will be discarded at startup\n", d.File, d.Offset, d.Err)
	}
	return nil
}

func corruptionJSON(d *journal.CorruptionError) any {
	if d == nil {
		return nil
	}
	return wire.Pairs{pair("file", d.File), pair("offset", d.Offset), pair("error", d.Err.Error())}
}

func newJournalRepair() *cobra.Command {
	var f journalOptions
	cmd := &cobra.Command{
		Use:   "repair DIR",
		Short: "Truncate a corrupt journal",
		Long: `Truncate the journal at the first corrupt record, so that the daemon can start.

All later writes are lost, including sessions and locks. The discarded data is
saved in *.lost files in the same directory. A corrupt snapshot cannot be
repaired.`,
		Example: "  coatcheck journal repair /var/lib/coatcheck",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			keys, err := f.loadKeys()
			if err != nil {
				return wrapFailure(err)
			}
			actions, err := journal.Repair(args[0], keys)
			if f.json {
				if actions == nil {
					actions = []string{}
				}
				printErr := printJSON(cmd.OutOrStdout(), wire.Pairs{pair("actions", actions)})
				return wrapFailure(errors.Join(err, printErr))
			}
			for _, action := range actions {
				fmt.Fprintln(cmd.OutOrStdout(), action)
			}
			if err == nil && len(actions) == 0 {
				fmt.Fprintln(cmd.OutOrStdout(), "nothing to repair")
			}
			return wrapFailure(err)
		},
	}
	f.addFlags(cmd)
	return cmd
}
