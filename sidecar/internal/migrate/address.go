package migrate

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// PHP holds the PHP configuration that cannot be derived from a store.
type PHP struct {
	Lifetime time.Duration // session.gc_maxlifetime, for sessions without a TTL
	User     string        // name or UID of the owner of session files
}

// Open returns the store for an address in session.save_path syntax. The caller must close it.
func Open(address string, php PHP) (Store, error) {
	if !strings.Contains(address, "://") {
		return openFiles(address, php)
	}
	u, err := url.Parse(address)
	if err != nil {
		// Unwrap, because a url.Error includes the URL and therefore any password.
		return nil, fmt.Errorf("invalid URL: %w", errors.Unwrap(err))
	}
	switch u.Scheme {
	case "tcp", "redis", "tls", "rediss", "unix":
		options, err := parseRedisOptions(u)
		if err != nil {
			return nil, err
		}
		return &redisStore{
			client: redis.NewClient(options), lifetime: php.Lifetime,
			prefix: cmp.Or(u.Query().Get("prefix"), "PHPREDIS_SESSION:"),
		}, nil
	case "memcached":
		return &memcachedStore{address: withDefaultPort(u.Host, "11211"), lifetime: php.Lifetime, prefix: cmp.Or(u.Query().Get("prefix"), "memc.sess.key.")}, nil
	}
	return nil, fmt.Errorf("%s://: %w", u.Scheme, errUnsupportedAddress)
}

func withDefaultPort(host, port string) string {
	if _, _, err := net.SplitHostPort(host); err == nil {
		return host
	}
	return net.JoinHostPort(strings.Trim(host, "[]"), port)
}

// parseRedisOptions accepts phpredis syntax and redis://USER:PASSWORD@HOST/DB. The password
// defaults to REDISCLI_AUTH.
func parseRedisOptions(u *url.URL) (*redis.Options, error) {
	q := u.Query()
	o := &redis.Options{Network: "tcp", Addr: withDefaultPort(u.Host, "6379"), Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true}
	database := q.Get("database")
	if u.Scheme == "unix" {
		o.Network, o.Addr = "unix", u.Path
	} else {
		database = cmp.Or(database, strings.Trim(u.Path, "/"))
	}
	var err error
	if o.DB, err = strconv.Atoi(cmp.Or(database, "0")); err != nil {
		return nil, fmt.Errorf("database %q is not a number", database)
	}
	o.Username = u.User.Username()
	o.Password, _ = u.User.Password()
	if auth := q["auth[]"]; len(auth) == 2 {
		o.Username, o.Password = auth[0], auth[1]
	} else if len(auth) == 1 {
		o.Password = auth[0]
	}
	o.Username = cmp.Or(q.Get("auth[user]"), o.Username)
	o.Password = cmp.Or(q.Get("auth[pass]"), q.Get("auth"), o.Password, os.Getenv("REDISCLI_AUTH"))
	if u.Scheme == "tls" || u.Scheme == "rediss" {
		o.TLSConfig, err = parseTLSOptions(u.Hostname(), q)
	}
	return o, err
}

// parseTLSOptions translates PHP's SSL stream context options.
func parseTLSOptions(host string, q url.Values) (*tls.Config, error) {
	c := &tls.Config{ServerName: cmp.Or(q.Get("stream[peer_name]"), host)}
	switch q.Get("stream[verify_peer]") {
	case "0", "false":
		c.InsecureSkipVerify = true //nolint:gosec // explicitly requested with verify_peer
	}
	if file := q.Get("stream[cafile]"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("no certificates found in %s", file)
		}
	}
	if file := q.Get("stream[local_cert]"); file != "" {
		pair, err := tls.LoadX509KeyPair(file, cmp.Or(q.Get("stream[local_pk]"), file))
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// openFiles parses the files handler's save path: "[DEPTH;[MODE;]]DIRECTORY".
func openFiles(path string, php PHP) (Store, error) {
	dir := filesOptions.ReplaceAllString(path, "")
	if dir == "" {
		dir = os.TempDir()
	}
	info, err := os.Stat(dir)
	if err != nil {
		return nil, fmt.Errorf("%w; %w", err, errUnsupportedAddress)
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory; %w", dir, errUnsupportedAddress)
	}
	depth, _ := strconv.Atoi(path[:max(0, strings.IndexByte(path, ';'))])
	if dir, err = filepath.EvalSymlinks(dir); err != nil { // filepath.WalkDir does not follow symlinks
		return nil, err
	}
	if uid, err := strconv.Atoi(php.User); err == nil {
		return &fileStore{dir: dir, depth: depth, lifetime: php.Lifetime, uid: uid, gid: -1}, nil
	}
	owner, err := user.Lookup(php.User)
	if err != nil {
		return nil, err
	}
	uid, uidErr := strconv.Atoi(owner.Uid)
	gid, gidErr := strconv.Atoi(owner.Gid)
	f := &fileStore{dir: dir, depth: depth, lifetime: php.Lifetime, uid: uid, gid: gid}
	return f, errors.Join(uidErr, gidErr)
}
