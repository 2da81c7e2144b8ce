package cli

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestPruneSeries_DeletesOnlyItsOldestBackups(t *testing.T) {
	const latest = "coatcheck-20270104T030000Z.tar"
	kept := []string{
		".coatcheck-20270101T030000Z.tar.swp", "coatcheck-20270103T030000Z.tar", latest,
		"coatcheck-20990101T000000Z.tar", "coatcheck-before-upgrade.tar",
	}
	deleted := []string{
		".coatcheck-20270102T120000Z.tarABCDEFGHIJKLMNOPQRSTUVWXYZ", // of a killed run
		"coatcheck-20270101T030000Z.tar", "coatcheck-20270102T030000Z.tar",
	}
	dir := t.TempDir()
	for _, name := range append(deleted, kept...) {
		check.Must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	check.Must(t, pruneSeries(filepath.Join(dir, latest), 2))
	entries, err := os.ReadDir(dir)
	check.Must(t, err)
	if !slices.EqualFunc(entries, kept, func(e os.DirEntry, name string) bool { return e.Name() == name }) {
		t.Errorf("the directory has %v, want %v", entries, kept)
	}
}
