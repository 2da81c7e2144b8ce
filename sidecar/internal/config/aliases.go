package config

import (
	"fmt"
	"strings"
)

// UserAliases maps a Unix user (a name, a UID, or "*" for all others) to the user whose sessions it
// shares.
type UserAliases map[string]string

// parseUserAliases parses comma-separated USER=OWNER pairs. The users need not exist on this host:
// they may belong to a container or to another node.
func parseUserAliases(text string) (UserAliases, error) {
	if text == "" {
		return nil, nil
	}
	aliases := make(UserAliases)
	for entry := range strings.SplitSeq(text, ",") {
		name, owner, _ := strings.Cut(strings.TrimSpace(entry), "=")
		if name == "" || owner == "" || strings.ContainsAny(name+owner, ":= ") {
			return nil, fmt.Errorf("%s is not USER=OWNER", quote(entry))
		}
		if aliases[name] != "" {
			return nil, fmt.Errorf("user %s is listed twice", quote(name))
		}
		aliases[name] = owner
	}
	for _, owner := range aliases {
		if next := aliases[owner]; next != "" && next != owner {
			return nil, fmt.Errorf("owner %s is itself an alias of %s", quote(owner), quote(next))
		}
	}
	return aliases, nil
}
