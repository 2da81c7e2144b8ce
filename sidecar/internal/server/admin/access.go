package admin

import (
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
)

// Access to the pages:
//
//   - On a Unix socket, the mode of its file decides. A client that can open it may see and change
//     everything.
//   - If there is a token, every request over TCP needs it. Browsers send it as the password of any
//     user, programs as a bearer token. /healthz and /readyz need none.
//   - Otherwise the address is a loopback address. Every user of this machine may see the pages. If
//     there is only one tenant, they may also release locks.
//
// A page of another site cannot use a browser's access. Requests without the token must name a
// loopback host, which stops DNS rebinding. Changes are refused if the browser says that they come
// from another site.

// leastToken is the length of the shortest token that cannot be guessed.
const leastToken = 16

// ReadToken reads the token from a file. An empty path means no token.
func ReadToken(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(text))
	if len(token) < leastToken {
		return "", fmt.Errorf("%s: the token has %d characters; it must have at least %d", path, len(token), leastToken)
	}
	return token, nil
}

// isUnix reports whether the request came over a Unix socket.
func isUnix(r *http.Request) bool {
	at, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && at.Network() == "unix"
}

// hasToken reports whether the request has the daemon's token.
func (p *pages) hasToken(r *http.Request) bool {
	given, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if _, password, basic := r.BasicAuth(); basic {
		given, ok = password, true
	}
	a, b := sha256.Sum256([]byte(given)), sha256.Sum256([]byte(p.cfg.Token))
	return ok && p.cfg.Token != "" && subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

// mayChange reports whether a request that may see the pages may also release locks.
func (p *pages) mayChange(r *http.Request) bool {
	return isUnix(r) || p.cfg.Token != "" || p.cfg.OneTenant
}

// public lists the pages that need no token: load balancers and containers ask for them.
var public = map[string]bool{"/healthz": true, "/readyz": true}

// guard refuses requests that may not see the pages.
func (p *pages) guard(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mustRead(w)
		switch {
		case isUnix(r), p.cfg.Token != "" && (public[r.URL.Path] || p.hasToken(r)):
			h.ServeHTTP(w, r)
		case p.cfg.Token != "":
			w.Header().Set("WWW-Authenticate", `Basic realm="coatcheck", charset="UTF-8"`)
			http.Error(w, "send the token of admin_token_file as the password or as a bearer token", http.StatusUnauthorized)
		case !isLoopback(r.Host):
			http.Error(w, fmt.Sprintf("the host %q is not a loopback address: use localhost, 127.0.0.1 or [::1]", r.Host), http.StatusMisdirectedRequest)
		default:
			h.ServeHTTP(w, r)
		}
	})
}

// changes serves h for clients that may change something, and not for other sites.
func (p *pages) changes(h http.HandlerFunc) http.Handler {
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !p.mayChange(r) {
			http.Error(w, "with several tenants, locks can be released here only over a Unix socket or with a token (admin_token_file)", http.StatusForbidden)
			return
		}
		h(w, r)
	}))
}
