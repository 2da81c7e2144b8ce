package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestGeneratedFiles_AreUpToDate(t *testing.T) {
	for _, output := range outputs {
		want, err := render(output)
		check.Must(t, err)
		got, err := os.ReadFile(filepath.Join("../../../..", output))
		check.Must(t, err)
		if !bytes.Equal(got, want) {
			t.Errorf("%s is out of date; run go generate ./sidecar/internal/wire", output)
		}
	}
}
