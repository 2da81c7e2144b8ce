package app

import (
	"fmt"
	"os"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
)

// runFile records how the last run of the daemon on this host ended. A power failure can lose the
// last second of the journal. Then the other hosts must not rely on changes that this host has
// acknowledged.
type runFile struct {
	path    string
	machine string // boot id of the machine; empty: not known
	word    string // as written
}

// The words of the file.
const (
	runs    = "runs"    // the daemon runs, since the boot that is named
	doubts  = "doubts"  // the daemon runs, and data may be missing
	stopped = "stopped" // the daemon has stopped, and all data is on the disk
)

// isDoubtful reports whether the end of the journal may be missing. It also records the start of a
// new run.
func (f *runFile) isDoubtful() bool {
	b, _ := os.ReadFile(f.path) // without one, nothing was acknowledged
	word, machine, _ := strings.Cut(strings.TrimSpace(string(b)), " ")
	is := word == doubts || word == runs && machine != f.machine
	if is {
		f.write(doubts)
	} else {
		f.write(runs)
	}
	return is
}

// settle updates the file when the engine has made sure that no data is missing.
func (f *runFile) settle(e *cluster.Engine) {
	if f.word == doubts && !e.Doubtful() {
		f.write(runs)
	}
}

// write replaces the file atomically. If it fails, the old file stays. At worst, this host then
// copies its data from the others once more.
func (f *runFile) write(word string) {
	next := f.path + ".new"
	file, err := os.OpenFile(next, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return
	}
	_, err = fmt.Fprintf(file, "%s %s\n", word, f.machine)
	if err == nil {
		err = file.Sync()
	}
	if file.Close() == nil && err == nil && os.Rename(next, f.path) == nil {
		f.word = word
	}
}
