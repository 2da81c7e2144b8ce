package cli

import (
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/doctor"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// Bucket names are untrusted input.
func TestTop_EscapesControlCharacters(t *testing.T) {
	const evil = "Bucket \x1b[2Ja\u009bb\tc"
	contents := &status.Contents{MemoryDetails: &status.MemoryDetails{Categories: []status.Category{{Name: evil, Entries: 3}}}}
	report := status.Report{
		Usage:   status.Usage{Contents: contents},
		Pool:    &status.Pool{Error: evil},
		Tenants: []status.Tenant{{Name: "shop", Usage: status.Usage{Contents: contents}}},
		Details: &status.Details{},
	}
	var out strings.Builder
	if err := topTemplate.Execute(&out, &topReport{report, []doctor.Finding{{Message: evil}}}); err != nil {
		t.Fatal(err)
	}
	const escaped = `Bucket \u001b[2Ja\u009bb\u0009c`
	for _, want := range []string{"! " + escaped + "\n", "php-fpm: " + escaped + "\n", "\nshop: " + escaped + "\t3\t"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in %q", want, out.String())
		}
	}
}
