package migrate

import (
	"bufio"
	"encoding/hex"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	validID        = "0123456789abcdefghijklmnopqrstuvwxyzABCD"
	laravelSession = `a:2:{s:6:"_token";s:1:"t";s:6:"_flash";a:0:{}}`
)

func tallyStore(t *testing.T, s Store) Tally {
	t.Helper()
	got := Tally{}
	check.Must(t, s.Each(t.Context(), got, func(Session) error {
		got[Copied]++
		return nil
	}))
	return got
}

func TestRedis_ReportsEveryPossibleLoss(t *testing.T) {
	client := startRedis(t)
	defer client.Close()
	binary := func(digits string) string {
		b, err := hex.DecodeString(digits)
		check.Must(t, err)
		return string(b)
	}
	cached := func(data string) string { return string(serializeString([]byte(data))) }
	for _, tc := range []struct {
		name       string
		format     Format
		key, value string
		want       Outcome
	}{
		{"php", Native, "id", "n|i:1;", Copied},
		{"php_serialize", Native, "id", `a:1:{s:1:"n";i:1;}`, Copied},
		{"php_binary", Native, "id", "\x01ni:1;", Copied},
		{"igbinary", Native, "id", binary("00000002140111016e1112") + strings.Repeat("x", 15), Copied},
		{"msgpack", Native, "id", "\x81\xa1n\x01", Copied},
		{"empty", Native, "id", "", Copied},
		// The output of phpredis.
		{"lzf literal", Native, "id", binary("056e7c693a313b"), Undecodable},
		{"lzf", Native, "id", binary("0b757365727c733a34303a2261e01e0001223b"), Undecodable},
		{"lzf of igbinary", Native, "id", binary("0a00000002140111016e0601"), Undecodable},
		{"lz4 literal", Symfony, "id", binary("de06000000606e7c693a313b"), Undecodable},
		{"lz4", Native, "id", binary("0a35000000cf757365727c733a34303a226101001150616161223b"), Undecodable},
		{"zstd", Native, "id", binary("28b52ffd20063100006e7c693a313b"), Undecodable},
		{"lock", Native, "id_LOCK", "host|1", NotSession},
		{"custom ID", Native, "api_1", "n|i:1;", InvalidID},
		{"base64 ID", Native, "q83v+Zk1/Lw9aB7xYt2mNc0pRs4=", "n|i:1;", InvalidID},
		{"longer prefix", Native, "{shop}/" + validID, "n|i:1;", InvalidID},
		{"scanner", Symfony, "' OR 1=1--", "n|i:1;", MalformedID},

		{"session", Laravel, validID, cached(laravelSession), Copied},
		{"rate limiter", Laravel, validID, "3", NotSession},
		{"cached array", Laravel, validID, "a:0:{}", NotSession},
		{"cached string", Laravel, "page:home", cached("<html>"), NotSession},
		{"cache lock", Laravel, "lock", "owner", NotSession},
		{"unknown payload", Laravel, validID, cached("custom cipher"), Unrecognized},
		{"no flash data", Laravel, validID, cached(`a:1:{s:6:"_token";s:1:"t";}`), Unrecognized},
		{"not serialized twice", Laravel, validID, laravelSession, Undecodable},
		{"longer prefix", Laravel, "cache:" + validID, cached(laravelSession), InvalidID},
		{"large, with a custom ID", Laravel, "short", cached(laravelSession + strings.Repeat("x", 1<<16)), InvalidID},
		{"encrypted, with a custom ID", Laravel, "short", cached(cached("eyJpdiI6")), InvalidID},
	} {
		check.Must(t, client.FlushDB(t.Context()).Err())
		check.Must(t, client.Set(t.Context(), tc.key, tc.value, time.Hour).Err())
		got := tallyStore(t, &redisStore{client: client, php: PHP{Format: tc.format}})
		isLoss := tc.want != Copied && tc.want != NotSession && tc.want != MalformedID
		if want := (Tally{tc.want: 1}); !maps.Equal(got, want) || (got.Lost() == 1) != isLoss {
			t.Errorf("%s, %s: %d lost, got\n%swant\n%s", tc.format, tc.name, got.Lost(), got, want)
		}
	}
}

func TestMemcached_ReportsEveryPossibleLoss(t *testing.T) {
	const responses = "key=good \nkey=lock.good \nkey=api_1 \nkey=two%20words \nkey=compressed \nkey=array \nEND\r\n" +
		"VA 6 t60 f0\r\nn|i:1;\r\n" + "VA 1 t60 f0\r\n1\r\n" + "VA 6 t60 f0\r\nn|i:1;\r\n" +
		"VA 1 t60 f80\r\nx\r\n" + "VA 6 t60 f4\r\na:0:{}\r\n"
	conn, server := net.Pipe()
	defer conn.Close()
	go func() { _, _ = io.Copy(io.Discard, server) }() // ends when conn closes
	s := &memcachedStore{php: PHP{Format: Native}, conn: conn, r: bufio.NewReader(strings.NewReader(responses))}
	if got, want := tallyStore(t, s), (Tally{Copied: 1, NotSession: 2, InvalidID: 1, MalformedID: 1, Undecodable: 1}); !maps.Equal(got, want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestFiles_ReportInvalidIDs(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{validID, "short", ".gitignore"} {
		check.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(laravelSession), 0o600))
	}
	s, err := Open(dir, PHP{Format: Laravel, User: strconv.Itoa(os.Getuid())})
	check.Must(t, err)
	if got, want := tallyStore(t, s), (Tally{Copied: 1, InvalidID: 1, NotSession: 1}); !maps.Equal(got, want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
