package admin

import (
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// Access control:
//
//   - A Unix socket is protected by its file mode, and its clients have full access.
//   - If a token is configured, TCP requests other than the health checks must present it as a
//     bearer token or Basic authentication password.
//   - Otherwise the listener is on loopback. Local users have read access, except to the labels of
//     sessions. They can neither release locks nor take profiles.
//
// Without a token, the Host header must name a loopback address, which prevents DNS rebinding.
// Cross-origin writes are always rejected.

// minTokenLength makes brute-force guessing impractical.
const minTokenLength = 16

// ReadToken reads the admin token from path and rejects it if it is too short or accessible to
// other users. It returns "" for an empty path.
func ReadToken(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	text, err := fsutil.ReadSecret(path)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(text))
	if len(token) < minTokenLength {
		return "", fmt.Errorf("%s: token is too short (%d characters, minimum %d)", path, len(token), minTokenLength)
	}
	return token, nil
}

// isUnix reports whether the request came over a Unix socket.
func isUnix(r *http.Request) bool {
	addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && addr.Network() == "unix"
}

// hasValidToken compares hashes in constant time, so that the token's length does not leak either.
func (s *server) hasValidToken(r *http.Request) bool {
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if _, password, basic := r.BasicAuth(); basic {
		token, ok = password, true
	}
	got := sha256.Sum256([]byte(token))
	want := sha256.Sum256([]byte(s.cfg.Token))
	return ok && s.cfg.Token != "" && subtle.ConstantTimeCompare(got[:], want[:]) == 1
}

// isOperator reports whether an authenticated request has proven more than being local.
func (s *server) isOperator(r *http.Request) bool { return isUnix(r) || s.cfg.Token != "" }

// publicPaths are exempt from authentication, for load balancers and container probes.
var publicPaths = map[string]bool{"/healthz": true, "/readyz": true, "/safe-to-stop": true}

// authenticate rejects requests that lack read access.
func (s *server) authenticate(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		extendWriteDeadline(w)
		switch {
		case isUnix(r), s.cfg.Token != "" && (publicPaths[r.URL.Path] || s.hasValidToken(r)):
			h.ServeHTTP(w, r)
		case s.cfg.Token != "":
			if !r.URL.Query().Has("refresh") { // a login dialog would hide the status from the page's script
				w.Header().Set("WWW-Authenticate", `Basic realm="coatcheck", charset="UTF-8"`)
			}
			http.Error(w, "authentication required: send the token from admin_token_file as a bearer token or password", http.StatusUnauthorized)
		case !isLoopback(r.Host):
			http.Error(w, fmt.Sprintf("host %q is not a loopback address: use localhost, 127.0.0.1 or [::1]", r.Host), http.StatusMisdirectedRequest)
		default:
			h.ServeHTTP(w, r)
		}
	})
}

// requireWriteAccess rejects unauthorized and cross-origin requests.
func (s *server) requireWriteAccess(h http.HandlerFunc) http.Handler {
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.isOperator(r) {
			http.Error(w, "releasing locks requires a Unix socket or admin_token_file", http.StatusForbidden)
			return
		}
		h(w, r)
	}))
}
