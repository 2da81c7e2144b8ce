package session

import (
	"errors"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func TestAuthorize(t *testing.T) {
	const siteUID, daemonUID = 54321, 54322 // accounts that do not exist are used verbatim
	aliases := map[string]string{"54323": "54321"}
	site := command.Caller{User: "54321"}
	for name, tc := range map[string]struct {
		client             Credentials
		caller             command.Caller
		listable, openable string
		err                error
	}{
		"site":  {client: Credentials{UID: siteUID}, caller: site, listable: site.User, openable: site.User},
		"alias": {client: Credentials{UID: 54323}, caller: site, listable: site.User, openable: site.User},
		"root":  {client: Credentials{IsPrivileged: true}, caller: command.Caller{User: "root", Root: true}},
		"daemon's user": {
			client: Credentials{UID: daemonUID, IsPrivileged: true}, caller: command.Caller{User: "54322"}, openable: "54322",
		},
		"root as a site": {
			client: Credentials{IsPrivileged: true, ActAs: site.User}, caller: site, listable: site.User, openable: site.User,
		},
		"site as root": {client: Credentials{UID: siteUID, ActAs: "root"}, err: ErrNotPrivileged},
	} {
		access, err := Authorize(tc.client, aliases)
		if !errors.Is(err, tc.err) {
			t.Errorf("%s: got error %v, want %v", name, err, tc.err)
		}
		if access.Caller() != tc.caller || access.Listable().User != tc.listable || access.Openable().User != tc.openable {
			t.Errorf("%s: got %+v", name, access)
		}
	}
}
