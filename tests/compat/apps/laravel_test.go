package apps

import (
	"os"
	"path/filepath"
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

// The pool has one worker, so each request waits for the callback of the previous one.
func TestLaravel_TerminatingCallbackDoesNotUndoLogout(t *testing.T) {
	forEachTransport(t, siteConfig{app: "laravel", workers: 1}, func(t *testing.T, s *site) {
		b := s.newBrowser()
		b.expectBody("/sign-in?user=7", "signed in")
		b.expectBody("/count-after-response", "deferred")
		b.expectBody("/count", "2")

		signal := filepath.Join(s.app, "var", "logged-out")
		b.expectBody("/count-after-response?until="+signal, "deferred")
		s.artisan("shop:sign-out", "7")
		check.Must(t, os.WriteFile(signal, nil, 0o644))
		b.expectBody("/count", "1")
	})
}
