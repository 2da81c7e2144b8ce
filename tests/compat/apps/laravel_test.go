package apps

import (
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestLaravel_RootCommandEndsSessionsOfUser(t *testing.T) {
	check.RequireRoot(t, "run Artisan as another user than the pool")
	forEachTransport(t, siteConfig{app: "laravel", workers: 1}, func(t *testing.T, s *site) {
		signIn := func(user string) *browser {
			b := s.newBrowser()
			b.expectBody("/count", "1")
			b.expectBody("/sign-in?user="+user, "signed in")
			return b
		}
		laptop, phone, otherUser := signIn("7"), signIn("7"), signIn("8")
		s.runCLI("laravel:shop_database_shop", []string{"sessions", "--prefix", "laravel:shop_database_shop", "--label", "7"})

		if output := s.artisan("shop:sign-out", "7"); strings.TrimSpace(output) != "2 ended" {
			t.Errorf("shop:sign-out printed %q, want 2 ended", output)
		}

		laptop.expectBody("/count", "1")
		phone.expectBody("/count", "1")
		otherUser.expectBody("/count", "2")
	})
}
