package cli

import (
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestProfiles_CPUProfileOutlastsWriteTimeout(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	const gzipMagic = "\x1f\x8b"
	d := harness.StartDaemon(t, "")
	if profile := d.AdminGet("/debug/pprof/profile?seconds=11"); !strings.HasPrefix(profile, gzipMagic) {
		t.Errorf("got %.100q, want a profile", profile)
	}
	if stacks := d.AdminGet("/debug/pprof/goroutine?debug=1"); !strings.Contains(stacks, "native.(*Server).Serve") {
		t.Errorf("the goroutines do not include the listener:\n%s", stacks)
	}
}
