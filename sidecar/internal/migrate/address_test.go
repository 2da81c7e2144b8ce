package migrate

import (
	"cmp"
	"crypto/tls"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"
)

func TestOpen_PhpredisAddresses(t *testing.T) {
	t.Setenv("REDISCLI_AUTH", "hidden")
	for address, want := range map[string]string{
		"tcp://127.0.0.1:6379":                                "tcp 127.0.0.1:6379 0 :hidden PHPREDIS_SESSION:",
		"tcp://redis?weight=1&database=3&prefix=SHOP:":        "tcp redis:6379 3 :hidden SHOP:",
		"tcp://[::1]":                                         "tcp [::1]:6379 0 :hidden PHPREDIS_SESSION:",
		"tls://h:1?auth[user]=user":                           "tcp h:1 0 user:hidden PHPREDIS_SESSION: TLS h",
		"tls://10.0.0.1?auth[user]=u&stream[peer_name]=redis": "tcp 10.0.0.1:6379 0 u:hidden PHPREDIS_SESSION: TLS redis",
		"unix:///run/redis.sock?dbindex=1":                    "unix /run/redis.sock 1 :hidden PHPREDIS_SESSION:",
		"rediss://u@h/7":                                      "tcp h:6379 7 u:hidden PHPREDIS_SESSION: TLS h",
	} {
		s, err := Open(address, PHP{Format: Native, Lifetime: time.Hour, User: "root"})
		if err != nil {
			t.Errorf("%s: %v", address, err)
			continue
		}
		defer s.Close()
		r := s.(*redisStore)
		o := r.options
		got := strings.Join([]string{o.Network, o.Addr, string(rune('0' + o.DB)), o.Username + ":" + o.Password, r.prefix}, " ")
		if o.TLSConfig != nil {
			got += " TLS " + cmp.Or(o.TLSConfig.ServerName, strings.Split(o.Addr, ":")[0]) // as in tls.Dial
		}
		if got != want {
			t.Errorf("%s is %s, want %s", address, got, want)
		}
	}
}

func TestParseTLSOptions_VerifiesByDefault(t *testing.T) {
	check := func(query string) (*tls.Config, error) {
		q, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		return parseTLSOptions(q, "redis")
	}
	if c, err := check(""); err != nil || c.InsecureSkipVerify {
		t.Errorf("%v %v", c, err)
	}
	if c, err := check("stream[verify_peer]=0"); err != nil || !c.InsecureSkipVerify {
		t.Errorf("%v %v", c, err)
	}
	if _, err := check("stream[cafile]=/none"); err == nil {
		t.Error("expected an error for a missing CA file")
	}
}

func TestOpen_InvalidAddress(t *testing.T) {
	t.Setenv("REDISCLI_AUTH", "")
	for _, address := range []string{
		"/no/such/directory", "address_test.go", "http://h", "tcp://h?database=x", "tcp://:secret@h:port",
		"tcp://a?weight=1,tcp://b", "tcp://h?auth=secret", "tcp://h?auth[]=u&auth[]=secret",
		"unix:///s?auth[pass]=secret", "redis://u:secret@h", "redis://secret@h",
	} {
		_, err := Open(address, PHP{Format: Native, Lifetime: time.Hour, User: "root"})
		if err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", address, err)
		}
	}
	if _, err := Open("http://h", PHP{Format: Native, Lifetime: time.Hour, User: "root"}); !errors.Is(err, errUnsupportedAddress) {
		t.Errorf("%v", err)
	}
}

func TestAddScheme_RecognizesServers(t *testing.T) {
	dir := t.TempDir()
	for address, want := range map[string]string{
		"redis:6379?database=1": "tcp://", "[::1]:6379": "tcp://", "10.0.0.1:11211": "memcached://", "/missing.sock?auth=x": "unix://",
		dir: "", "2;0600;" + dir: "", "/missing": "", "": "", "tcp://redis": "",
	} {
		if got := AddScheme(address); got != want+address {
			t.Errorf("AddScheme(%q) = %q, want %q", address, got, want+address)
		}
	}
	if got := AddScheme(" tcp://redis?prefix=a\n"); got != "tcp://redis?prefix=a" {
		t.Errorf("AddScheme kept the white space around a URL: %q", got)
	}
}

func TestOpen_RejectsListOfServers(t *testing.T) {
	for _, list := range []string{
		"a:11211,b:11211", "a:6379 b:6379", "unix://one?timeout=9 unix://two?timeout=9", "tcp://a?weight=1,\ttcp://b",
		"/one.sock?timeout=9 /two.sock", "tcp://a?weight=1 b:6379 c:6379", "tcp://a?weight=1,[::1]:6379", "tcp://a?weight=1 b?weight=2",
	} {
		if _, err := Open(AddScheme(list), PHP{Format: Native}); err == nil || !strings.Contains(err.Error(), "several servers") {
			t.Errorf("Open(%q): %v, want an error about several servers", list, err)
		}
	}
	store, err := Open("tcp://127.0.0.1?prefix=My Shop, Inc:", PHP{Format: Native})
	if err != nil {
		t.Fatalf("a prefix with separators: %v", err)
	}
	store.Close()
}
