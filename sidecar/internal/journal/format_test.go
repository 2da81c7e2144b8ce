package journal

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// encodeFile returns a sealed file with sequence number 1, a fixed salt and one record.
func encodeFile(t *testing.T, magic string, ring *Keys) []byte {
	t.Helper()
	h := header{number: 1, salt: [16]byte{1, 2, 3}, key: ring.currentID()}
	c, err := newCodec(h, ring)
	check.Must(t, err)
	return c.appendTrailer(c.appendRecord(h.encode(magic), sampleRecord()), 1)
}

func TestFormat_Golden(t *testing.T) {
	for name, ring := range map[string]*Keys{"plaintext": nil, "encrypted": mustLoadKeys(t, keyA)} {
		dir := t.TempDir()
		for prefix, magic := range map[string]string{segmentPrefix: segmentMagic, snapshotPrefix: snapshotMagic} {
			golden := check.Golden(t, prefix+name, encodeFile(t, magic, ring))
			writeFile(t, filepath.Join(dir, fileName(prefix, 1)), golden)
		}
		want := position{1, headerSize}
		writeFile(t, filepath.Join(dir, watermarkName), check.Golden(t, "watermark", want.encode()))
		if got := mustListFiles(t, dir).synced; got != want {
			t.Errorf("watermark = %v, want %v", got, want)
		}
		assertRecovered(t, Config{Dir: dir, Keys: ring}, "key", "value")
	}
}

func TestOpen_RejectsOtherFormatVersions(t *testing.T) {
	for _, version := range []rune{1, 2, 4} {
		dir := t.TempDir()
		path := filepath.Join(dir, fileName(segmentPrefix, 1))
		content := encodeFile(t, "coatjrn"+string(version), nil)
		writeFile(t, path, content)
		_, repairErr := Repair(dir, RepairOptions{})
		want := fmt.Sprintf("%s: unsupported journal format %d", path, version)
		for _, err := range []error{repairErr, openError(Config{Dir: dir})} {
			if err == nil || errors.Is(err, errCorrupt) || !strings.Contains(err.Error(), want) {
				t.Errorf("error = %v, want %q", err, want)
			}
		}
		if !bytes.Equal(readFile(t, path), content) {
			t.Errorf("the format %d file was modified", version)
		}
	}
}
