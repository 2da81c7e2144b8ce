package phpsession

import (
	"encoding/json"
	"os"
	"os/exec"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// PHP generates concurrent writes, decodes the merged sessions and checks the properties that
// testdata/properties.php lists.
func TestMerge_Properties(t *testing.T) {
	for _, format := range []Format{FormatPHP, FormatPHPSerialize, FormatJSON} {
		t.Run(string(format), func(t *testing.T) {
			t.Parallel()
			cmd := exec.Command("php", "-n", "-d", "session.use_cookies=0", "-d", "session.cache_limiter=",
				"-d", "session.save_path="+t.TempDir(), "testdata/properties.php", string(format))
			cmd.Stderr = os.Stderr
			stdin, err := cmd.StdinPipe()
			check.Must(t, err)
			stdout, err := cmd.StdoutPipe()
			check.Must(t, err)
			check.Must(t, cmd.Start())
			requests := json.NewDecoder(stdout)
			for requests.More() {
				var req Request
				check.Must(t, requests.Decode(&req))
				check.Must(t, json.NewEncoder(stdin).Encode(Merge(req)))
			}
			check.Must(t, cmd.Wait())
		})
	}
}
