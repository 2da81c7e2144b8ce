package config

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"net"
	"os/user"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxSocketPath is the longest path of a Unix socket, in bytes. Linux allows 107, and the daemon
// first creates the socket under its path plus ".new".
const maxSocketPath = 103

// A kind is how the values of one Go type are written.
type kind struct {
	noun  string // what a value is, with its article
	bare  bool   // a number that the file may give without quotes
	list  bool   // the file may give an array
	parse func(text string) (any, error)
}

// kinds has the types of settings. Any other type of a field is a section.
var kinds = map[reflect.Type]kind{
	reflect.TypeFor[string]():        {noun: "a string", parse: func(text string) (any, error) { return text, nil }},
	reflect.TypeFor[int]():           {noun: "a whole number", bare: true, parse: parsing(parseInt)},
	reflect.TypeFor[bool]():          {noun: truth, parse: parsing(parseBool)},
	reflect.TypeFor[time.Duration](): {noun: "a duration", bare: true, parse: parsing(parseDuration)},
	reflect.TypeFor[Size]():          {noun: "a size", bare: true, parse: parsing(parseSize)},
	reflect.TypeFor[fs.FileMode]():   {noun: "permission bits in octal, from 0000 to 0777", parse: parsing(parseMode)},
	reflect.TypeFor[slog.Level]():    {noun: "one of debug, info, warn, error", parse: parsing(parseLevel)},
	reflect.TypeFor[UIDs]():          {noun: "a list of names and numbers of users of this machine, or empty", bare: true, list: true, parse: parsing(parseUIDs)},
	reflect.TypeFor[List]():          {noun: "a list of host:port, or empty", list: true, parse: parsing(parseList)},
	reflect.TypeFor[UserAliases]():   {noun: "a list of USER=OWNER, or empty", list: true, parse: parsing(parseUserAliases)},
	reflect.TypeFor[Addr]():          {noun: "an address", parse: parsing(parseAddr)},
}

// parsing gives the functions of all types one type.
func parsing[T any](parse func(string) (T, error)) func(string) (any, error) {
	return func(text string) (any, error) { return parse(text) }
}

// truth is what a bool is; the file may give it without quotes.
const truth = "true or false"

func parseBool(text string) (bool, error) {
	if text != "true" && text != "false" {
		return false, errors.New("neither true nor false")
	}
	return text == "true", nil
}

func parseInt(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0, errors.New("not a whole number in decimal")
	}
	return n, nil
}

// parseDuration accepts what Go writes, such as 1m30s. A number alone would leave the unit to
// guess, so it is refused, except 0.
func parseDuration(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err == nil {
		return d, nil
	}
	if text != "" && strings.Trim(text, "0123456789.") == "" {
		return 0, fmt.Errorf(`a duration needs its unit: write "%[1]ss" for seconds or "%[1]sms" for milliseconds`, text)
	}
	return 0, errors.New(`not a duration such as "30s", "1m30s" or "500ms"`)
}

// Size is a number of bytes. It is written with a binary unit, such as 16MiB, or as plain bytes.
type Size int64

// The units of a Size.
const (
	KiB Size = 1 << 10
	MiB Size = 1 << 20
	GiB Size = 1 << 30
)

func parseSize(text string) (Size, error) {
	digits := strings.TrimRightFunc(text, func(r rune) bool { return r < '0' || r > '9' })
	name := strings.TrimSpace(text[len(digits):])
	// MB and M are 1000 based to some and 1024 based to others.
	unit, ok := map[string]Size{"": 1, "KiB": KiB, "MiB": MiB, "GiB": GiB}[name]
	if !ok {
		return 0, fmt.Errorf("unknown unit %q: write KiB (1024 bytes), MiB, GiB, or plain bytes", name)
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || n < 0 {
		return 0, errors.New(`not a size such as "16MiB", "64KiB" or a whole number of bytes`)
	}
	if n > math.MaxInt64/int64(unit) {
		return 0, errors.New("more bytes than can be counted")
	}
	return Size(n) * unit, nil
}

func parseMode(text string) (fs.FileMode, error) {
	bits, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 32)
	if err != nil || bits > uint64(fs.ModePerm) {
		return 0, errors.New(`not permission bits such as "0660"`)
	}
	return fs.FileMode(bits), nil
}

func parseLevel(text string) (level slog.Level, err error) {
	if !slices.Contains([]string{"debug", "info", "warn", "error"}, text) {
		return 0, errors.New("unknown level")
	}
	return level, level.UnmarshalText([]byte(text))
}

// UIDs are numbers of users.
type UIDs []int

// parseUIDs accepts names that this machine knows and numbers, with commas between them.
func parseUIDs(text string) (UIDs, error) {
	if text == "" {
		return nil, nil
	}
	var uids UIDs
	for name := range strings.SplitSeq(text, ",") {
		uid, err := userID(strings.TrimSpace(name))
		if err != nil {
			return nil, err
		}
		uids = append(uids, uid)
	}
	return uids, nil
}

// List is some addresses as host:port.
type List []string

// parseList accepts addresses with commas between them.
func parseList(text string) (List, error) {
	if text == "" {
		return nil, nil
	}
	var list List
	for address := range strings.SplitSeq(text, ",") {
		a, err := parseAddr(strings.TrimSpace(address))
		if err != nil {
			return nil, err
		}
		if a.Network != "tcp" {
			return nil, fmt.Errorf("%s is not host:port", quoted(address))
		}
		list = append(list, a.Address)
	}
	return list, nil
}

// userID returns the number of a user, given by name or number.
func userID(name string) (int, error) {
	if uid, err := strconv.ParseUint(name, 10, 32); err == nil {
		return int(uid), nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		return 0, fmt.Errorf("there is no user %s on this machine", quoted(name))
	}
	return strconv.Atoi(u.Uid)
}

// Addr is an address to listen on or to connect to. Its fields are the arguments of net.Listen and
// net.Dial: "unix" and a path, or "tcp" and host:port. The zero Addr means off.
type Addr struct {
	Network string
	Address string
}

// IsZero reports whether the address is empty, which turns its feature off.
func (a Addr) IsZero() bool { return a == Addr{} }

// String returns the address as it is written in the file: unix:/path, host:port or nothing.
func (a Addr) String() string {
	if a.Network == "unix" {
		return "unix:" + a.Address
	}
	return a.Address
}

func parseAddr(text string) (Addr, error) {
	if text == "" {
		return Addr{}, nil
	}
	if path, ok := strings.CutPrefix(text, "unix:"); ok {
		return parseUnixAddr(path)
	}
	if strings.HasPrefix(text, "/") {
		return Addr{}, fmt.Errorf(`a path needs "unix:" before it: write "unix:%s"`, text)
	}
	_, port, err := net.SplitHostPort(text)
	if err != nil {
		return Addr{}, errors.New(`not an address such as "127.0.0.1:8131", "[::1]:8131" or "unix:/run/name.sock"`)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return Addr{}, errors.New("the port is not a number from 0 to 65535")
	}
	return Addr{Network: "tcp", Address: text}, nil
}

// parseUnixAddr accepts unix:/path and unix:///path, as PHP writes it.
func parseUnixAddr(path string) (Addr, error) {
	if !filepath.IsAbs(path) {
		return Addr{}, errors.New(`the path after "unix:" must begin with "/"`)
	}
	path = filepath.Clean(path)
	if len(path) > maxSocketPath {
		return Addr{}, fmt.Errorf("the path has %d bytes, a Unix socket's path at most %d", len(path), maxSocketPath)
	}
	return Addr{Network: "unix", Address: path}, nil
}

func (a Addr) isLoopback() bool {
	host, _, err := net.SplitHostPort(a.Address)
	return err == nil && (host == "localhost" || net.ParseIP(host).IsLoopback())
}
