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

// PHP is what a store does not tell about the PHP that uses it.
type PHP struct {
	Lifetime time.Duration // session.gc_maxlifetime, for sessions without an expiry of their own
	User     string        // runs PHP, and so owns the files of sessions
}

// Open returns the store at an address, which has the form of PHP's session.save_path.
func Open(address string, php PHP) (Store, error) {
	if !strings.Contains(address, "://") {
		return openFiles(address, php)
	}
	u, err := url.Parse(address)
	if err != nil {
		// The whole error has the address, which can have a password.
		return nil, fmt.Errorf("the address is no URL: %w", errors.Unwrap(err))
	}
	switch u.Scheme {
	case "tcp", "redis", "tls", "rediss", "unix":
		options, err := redisOptions(u)
		if err != nil {
			return nil, err
		}
		return &redisStore{
			client: redis.NewClient(options), lifetime: php.Lifetime,
			prefix: cmp.Or(u.Query().Get("prefix"), "PHPREDIS_SESSION:"),
		}, nil
	case "memcached":
		return &memcached{address: withPort(u.Host, "11211"), lifetime: php.Lifetime, prefix: cmp.Or(u.Query().Get("prefix"), "memc.sess.key.")}, nil
	}
	return nil, fmt.Errorf("%s://: %w", u.Scheme, errScheme)
}

func withPort(host, port string) string {
	if _, _, err := net.SplitHostPort(host); err == nil {
		return host
	}
	return net.JoinHostPort(strings.Trim(host, "[]"), port)
}

// redisOptions reads an address as phpredis does. It also accepts redis://USER:PASSWORD@HOST/2. An
// address without a password takes that of redis-cli's variable.
func redisOptions(u *url.URL) (*redis.Options, error) {
	q := u.Query()
	o := &redis.Options{Network: "tcp", Addr: withPort(u.Host, "6379"), Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true}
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
		o.TLSConfig, err = tlsConfig(u.Hostname(), q)
	}
	return o, err
}

// tlsConfig reads the options of PHP's TLS streams that matter to a client.
func tlsConfig(host string, q url.Values) (*tls.Config, error) {
	c := &tls.Config{ServerName: cmp.Or(q.Get("stream[peer_name]"), host)}
	switch q.Get("stream[verify_peer]") {
	case "0", "false":
		c.InsecureSkipVerify = true //nolint:gosec // the user said so
	}
	if file := q.Get("stream[cafile]"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s has no certificate", file)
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

// openFiles takes session.save_path of the handler "files": "[DEPTH;[MODE;]]DIRECTORY".
func openFiles(path string, php PHP) (Store, error) {
	dir := filesOptions.ReplaceAllString(path, "")
	if dir == "" {
		dir = os.TempDir()
	}
	info, err := os.Stat(dir)
	if err != nil {
		return nil, fmt.Errorf("%w; %w", err, errScheme)
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory; %w", dir, errScheme)
	}
	depth, _ := strconv.Atoi(path[:max(0, strings.IndexByte(path, ';'))])
	if dir, err = filepath.EvalSymlinks(dir); err != nil { // filepath.WalkDir follows no symlink
		return nil, err
	}
	if uid, err := strconv.Atoi(php.User); err == nil {
		return &files{dir: dir, depth: depth, lifetime: php.Lifetime, uid: uid, gid: -1}, nil
	}
	owner, err := user.Lookup(php.User)
	if err != nil {
		return nil, err
	}
	uid, uidErr := strconv.Atoi(owner.Uid)
	gid, gidErr := strconv.Atoi(owner.Gid)
	f := &files{dir: dir, depth: depth, lifetime: php.Lifetime, uid: uid, gid: gid}
	return f, errors.Join(uidErr, gidErr)
}
