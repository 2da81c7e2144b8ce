package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/sidecar/internal/account"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

var (
	hostAndPort = regexp.MustCompile(`^([\w.-]+|\[[\da-fA-F:.]+\]):\d+($|[?/,\s])`)
	// severalServers matches a second address. phpredis separates them by commas or white space.
	severalServers = regexp.MustCompile(`[,\s](\w+://|/|[\w.-]+\?|([\w.-]+|\[[\da-fA-F:.]+\]):\d+($|[?/,\s]))`)
)

// AddScheme turns the addresses that phpredis accepts without a scheme, HOST:PORT and /SOCKET, into URLs.
// It returns a directory unchanged and, like phpredis, ignores white space around anything else.
func AddScheme(address string) string {
	if info, err := os.Stat(address); err == nil && info.IsDir() {
		return address
	}
	address = strings.TrimSpace(address)
	if strings.Contains(address, "://") {
		return address
	}
	if hostAndPort.MatchString(address) {
		if strings.HasSuffix(address, ":"+memcachedPort) { // php-memcached has the same syntax
			return "memcached://" + address
		}
		return "tcp://" + address
	}
	path, _, hasOptions := strings.Cut(address, "?")
	info, err := os.Stat(path)
	isSocket := err == nil && info.Mode().Type() == fs.ModeSocket
	if filepath.IsAbs(path) && (isSocket || hasOptions) {
		return "unix://" + address
	}
	return address
}

// IsDirectory reports whether the result of AddScheme names session files.
func IsDirectory(address string) bool { return !strings.Contains(address, "://") }

// Open returns the store for an address in session.save_path syntax, after AddScheme. The caller must close it.
func Open(address string, php PHP) (Store, error) {
	if IsDirectory(address) {
		return openFiles(address, php)
	}
	if severalServers.MatchString(address) {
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
		options, err := parseRedisOptions(u, php)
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
		return &memcachedStore{address: withDefaultPort(u.Host, memcachedPort), php: php, prefix: prefix}, nil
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
func parseRedisOptions(u *url.URL, php PHP) (*redis.Options, error) {
	q := u.Query()
	o := &redis.Options{
		Network: "tcp", Addr: withDefaultPort(u.Host, "6379"), Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true,
		DialTimeout: php.timeout(), ReadTimeout: php.timeout(), WriteTimeout: php.timeout(),
	}
	database := cmp.Or(q.Get("database"), q.Get("dbindex"))
	if u.Scheme == "unix" {
		o.Network, o.Addr = "unix", u.Path
	} else if database == "" {
		database = strings.Trim(u.Path, "/")
		isSavePath := php.Format == Native && (u.Scheme == "tcp" || u.Scheme == "tls")
		if number, _ := strconv.Atoi(database); isSavePath && number != 0 {
			return nil, fmt.Errorf("phpredis ignores /%d in session.save_path, and uses database 0; "+
				"remove it, or pass ?database=%[1]d if the site really uses that database", number)
		}
	}
	var err error
	if o.DB, err = strconv.Atoi(cmp.Or(database, "0")); err != nil || o.DB < 0 {
		return nil, fmt.Errorf("database %q is not a number", database)
	}
	o.Username = cmp.Or(q.Get("auth[user]"), u.User.Username())
	o.Password = os.Getenv("REDISCLI_AUTH")
	if hasPassword(u) || u.User != nil && o.Password == "" { // Symfony accepts PASSWORD@HOST
		return nil, errPasswordInAddress
	}
	if u.Scheme == "tls" || u.Scheme == "rediss" {
		o.TLSConfig, err = parseTLSOptions(q, u.Hostname())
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
