package cli

import (
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
)

// Bucket names are untrusted input.
func TestTop_StripsControlCharacters(t *testing.T) {
	const evil = "Bucket \x1b[2Ja\u009bb\tc"
	o := admin.Overview{
		Problems: []string{evil}, Pool: &admin.Pool{Error: evil},
		Tenants: []admin.Tenant{{Name: "shop", Usage: []admin.Usage{{Name: evil, Entries: 3}}}},
	}
	var out strings.Builder
	if err := topTemplate.Execute(&out, &o); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"! Bucket [2Jabc\n", "php-fpm: Bucket [2Jabc\n", "\nshop: Bucket [2Jabc\t3\t"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in %q", want, out.String())
		}
	}
}
