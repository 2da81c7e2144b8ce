package migrate

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/sidecar/internal/account"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// Open returns the store for an address in session.save_path syntax. The caller must close it.
func Open(address string, php PHP) (Store, error) {
	if !strings.Contains(address, "://") {
		return openFiles(address, php)
	}
	if strings.Count(address, "://") > 1 && strings.Contains(address, ",") {
		return nil, errors.New("the address lists several servers; pass each as a separate argument")
	}
	u, err := url.Parse(address)
	if err != nil {
		// Unwrap, because a url.Error includes the URL and therefore any password.
		return nil, fmt.Errorf("invalid URL: %w", errors.Unwrap(err))
	}
	defaults := keyPrefixes[php.Format]
	switch u.Scheme {
	case "tcp", "redis", "tls", "rediss", "unix":
		options, err := parseRedisOptions(u)
		if err != nil {
			return nil, err
		}
		prefix, err := selectKeyPrefix(u, defaults.redis)
		if err != nil {
			return nil, err
		}
		if options.Network == "unix" {
			if options.Dialer, err = newDialerAs(php.User); err != nil {
				return nil, err
			}
		}
		return &redisStore{options: options, client: redis.NewClient(options), php: php, prefix: prefix}, nil
	case "memcached":
		prefix, err := selectKeyPrefix(u, defaults.memcached)
		if err != nil {
			return nil, err
		}
		return &memcachedStore{address: withDefaultPort(u.Host, "11211"), php: php, prefix: prefix}, nil
	}
	return nil, fmt.Errorf("%s://: %w", u.Scheme, errUnsupportedAddress)
}

// lookUpUser returns the account that --user names.
func lookUpUser(name string) (account.Account, error) {
	found, err := account.Lookup(name)
	if err != nil {
		return account.Account{}, fmt.Errorf("%w; pass the UID that runs PHP, such as --user 33", err)
	}
	return found, nil
}

// newDialerAs returns a dialer with the privileges of a site's user, who may be able to replace its
// Unix socket with a link to that of another site.
func newDialerAs(user string) (func(ctx context.Context, network, address string) (net.Conn, error), error) {
	owner, err := lookUpUser(user)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = owner.Run(func() error {
			var dialer net.Dialer
			conn, err = dialer.DialContext(ctx, network, address)
			return err
		})
		return conn, err
	}, nil
}

// selectKeyPrefix returns the address's prefix option. It is required if there is no fallback.
func selectKeyPrefix(u *url.URL, fallback string) (string, error) {
	if q := u.Query(); q.Has("prefix") {
		return q.Get("prefix"), nil
	}
	if fallback == "" {
		return "", errors.New("each Laravel application has its own key prefix: add it to the address as ?prefix=PREFIX")
	}
	return fallback, nil
}

var errPasswordInAddress = errors.New("the address contains a password, which every user can read in the process list: " +
	"remove it, and pass it in the environment variable REDISCLI_AUTH")

func withDefaultPort(host, port string) string {
	if _, _, err := net.SplitHostPort(host); err == nil {
		return host
	}
	return net.JoinHostPort(strings.Trim(host, "[]"), port)
}

// parseRedisOptions accepts phpredis syntax and redis://USER@HOST/DB. It takes the password only
// from REDISCLI_AUTH.
func parseRedisOptions(u *url.URL) (*redis.Options, error) {
	q := u.Query()
	o := &redis.Options{Network: "tcp", Addr: withDefaultPort(u.Host, "6379"), Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true}
	database := cmp.Or(q.Get("database"), q.Get("dbindex"))
	if u.Scheme == "unix" {
		o.Network, o.Addr = "unix", u.Path
	} else {
		database = cmp.Or(database, strings.Trim(u.Path, "/"))
	}
	var err error
	if o.DB, err = strconv.Atoi(cmp.Or(database, "0")); err != nil {
		return nil, fmt.Errorf("database %q is not a number", database)
	}
	o.Username = cmp.Or(q.Get("auth[user]"), u.User.Username())
	o.Password = os.Getenv("REDISCLI_AUTH")
	if hasPassword(u) || u.User != nil && o.Password == "" { // Symfony accepts PASSWORD@HOST
		return nil, errPasswordInAddress
	}
	if u.Scheme == "tls" || u.Scheme == "rediss" {
		o.TLSConfig, err = parseTLSOptions(q)
	}
	return o, err
}

func hasPassword(u *url.URL) bool {
	for name := range u.Query() {
		if strings.HasPrefix(name, "auth") && name != "auth[user]" || name == "password" || name == "stream[passphrase]" {
			return true
		}
	}
	_, isSet := u.User.Password()
	return isSet
}

// parseTLSOptions translates PHP's SSL stream context options. Without peer_name, each server is
// verified against its own host name.
func parseTLSOptions(q url.Values) (*tls.Config, error) {
	c := &tls.Config{ServerName: q.Get("stream[peer_name]")}
	switch q.Get("stream[verify_peer]") {
	case "0", "false":
		c.InsecureSkipVerify = true //nolint:gosec // explicitly requested with verify_peer
	}
	if file := q.Get("stream[cafile]"); file != "" {
		pem, err := readPEM(file)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("no certificates found in %s", file)
		}
	}
	if file := q.Get("stream[local_cert]"); file != "" {
		certificate, err := readPEM(file)
		if err != nil {
			return nil, err
		}
		key, err := readPEM(cmp.Or(q.Get("stream[local_pk]"), file))
		if err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(certificate, key)
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// maxPEMBytes is many times the size of a system's CA bundle.
const maxPEMBytes = 8 << 20

// readPEM reads certificates or a key from a path that a site may control.
func readPEM(path string) ([]byte, error) {
	file, err := fsutil.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return fsutil.ReadLimited(file, maxPEMBytes)
}

// openFiles parses the files handler's save path: "[DEPTH;[MODE;]]DIRECTORY".
func openFiles(path string, php PHP) (Store, error) {
	dir := filesOptions.ReplaceAllString(path, "")
	if dir == "" {
		dir = os.TempDir()
	}
	opened, err := fsutil.Open(dir)
	if errors.Is(err, fsutil.ErrUntrusted) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("%w; %w", err, errUnsupportedAddress)
	}
	defer opened.Close()
	info, err := opened.Stat()
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory; %w", dir, errUnsupportedAddress)
	}
	depth, _ := strconv.Atoi(path[:max(0, strings.IndexByte(path, ';'))])
	owner, err := lookUpUser(php.User)
	if err != nil {
		return nil, err
	}
	return &fileStore{
		dir: opened.Name(), depth: depth, php: php, owner: owner,
		staged: make(map[string]string), modified: make(map[string]struct{}),
	}, nil
}
