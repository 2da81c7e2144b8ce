package journal

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestSurvivor_ConvertKeepsOriginal(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), PersistValues: true, Keys: mustLoadKeys(t, keyA)}
	s, j := mustOpen(t, cfg)
	set(t, s, j, "k", "original")
	if _, err := OpenSurvivor(cfg.Dir, cfg.Keys); err == nil || !strings.Contains(err.Error(), "another daemon") {
		t.Fatalf("OpenSurvivor() of a directory in use = %v", err)
	}
	j.Close()
	check.Must(t, os.Mkdir(filepath.Join(cfg.Dir, clusterDir), 0o700))
	convert := func(failure error) (string, error) {
		survivor, err := OpenSurvivor(cfg.Dir, cfg.Keys)
		check.Must(t, err)
		defer survivor.Close()
		return survivor.Convert(func(emit func([]byte) error) error {
			converted := store.New(store.Limits{})
			converted.OnChange(func(record []byte) { failure = errors.Join(failure, emit(record)) })
			converted.Apply(setCommand("k", "converted"))
			return failure
		})
	}

	failure := errors.New("injected failure")
	if _, err := convert(failure); !errors.Is(err, failure) {
		t.Errorf("Convert() = %v, want %v", err, failure)
	}
	assertRecovered(t, cfg, "k", "original")

	original, err := convert(nil)
	check.Must(t, err)
	assertRecovered(t, cfg, "k", "converted")
	cfg.Dir = original
	assertRecovered(t, cfg, "k", "original")
	_, err = os.Stat(filepath.Join(original, clusterDir))
	check.Must(t, err)
}
