package reporting

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// releaseCommand returns status.Lock.ReleaseCommand.
func releaseCommand(cfg config.Config, l status.Lock) string {
	tenant := cfg.Tenant(l.Tenant)
	socket := tenant.Socket
	if l.Tenant == config.DefaultTenant {
		socket = cfg.Socket
	}
	if socket == "" {
		return ""
	}
	words := []string{"sudo"}
	if refusesRoot := len(tenant.AllowedUIDs) > 0 && !slices.Contains(tenant.AllowedUIDs, 0); refusesRoot {
		words = append(words, "-u", fmt.Sprint("#", tenant.AllowedUIDs[0]))
	}
	switch {
	case l.Kind == "session":
		words = append(words, "coatcheck", "sessions", "release", "--force")
	case l.Bucket == "":
		words = append(words, "coatcheck", "locks", "release", "--force")
	default:
		words = append(words, "coatcheck", "locks", "release", "--force", "--bucket", l.Bucket)
	}
	if socket != config.Default().Socket {
		words = append(words, "--socket", socket)
	}
	if strings.HasPrefix(l.Name, "-") {
		words = append(words, "--")
	}
	words = append(words, l.Name)
	for i, word := range words {
		words[i] = quoteForShell(word)
	}
	return strings.Join(words, " ")
}

var plainWord = regexp.MustCompile(`^[\w./:@,+-]+$`)

// quoteForShell keeps a client's text from becoming a command in root's shell. The result is printable
// ASCII, because a browser would not copy other bytes faithfully.
func quoteForShell(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	var quoted strings.Builder
	for _, b := range []byte(word) {
		if b < ' ' || b > '~' || strings.IndexByte("'\\!`", b) >= 0 {
			fmt.Fprintf(&quoted, `\%03o`, b)
		} else {
			quoted.WriteByte(b)
		}
	}
	if quoted.String() == word {
		return "'" + word + "'"
	}
	return "$'" + quoted.String() + "'"
}
