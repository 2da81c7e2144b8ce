package migrate

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"time"
)

// memcachedStore implements Store for php-memcached. It requires memcached 1.6 or later.
type memcachedStore struct {
	address  string
	prefix   string
	lifetime time.Duration

	conn net.Conn // nil if disconnected
	r    *bufio.Reader
}

// maxItemSize is the upper bound of memcached's item size setting.
const maxItemSize = 1 << 30

var errUnexpectedResponse = errors.New("unexpected memcached response")

// roundTrip sends a command and calls read, which must consume the entire response. Any error
// closes the connection, and the next call reconnects.
func (m *memcachedStore) roundTrip(ctx context.Context, command string, read func(*bufio.Reader) error) error {
	if m.conn == nil {
		var d net.Dialer
		conn, err := d.DialContext(ctx, "tcp", m.address)
		if err != nil {
			return err
		}
		m.conn = conn
		m.r = bufio.NewReader(conn)
	}
	conn := m.conn
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })()
	_, err := io.WriteString(conn, command+"\r\n")
	if err == nil {
		err = read(m.r)
	}
	if err != nil {
		m.Close()
	}
	return err
}

func (m *memcachedStore) Each(ctx context.Context, visit func(Session) error) error {
	ids, err := m.listIDs(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		s, err := m.Get(ctx, id)
		if err == nil && s != nil {
			err = visit(*s)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *memcachedStore) listIDs(ctx context.Context) (ids []string, err error) {
	err = m.roundTrip(ctx, "lru_crawler metadump all", func(r *bufio.Reader) error {
		for {
			line, err := r.ReadString('\n')
			switch {
			case err != nil:
				return err
			case line == "END\r\n":
				return nil
			case !strings.HasPrefix(line, "key="):
				return fmt.Errorf("list keys: %w: %.100q", errUnexpectedResponse, line)
			}
			key, _, _ := strings.Cut(strings.TrimPrefix(line, "key="), " ")
			if key, err = url.QueryUnescape(key); err != nil {
				return err
			}
			if id, ok := strings.CutPrefix(key, m.prefix); ok && isSessionID(id) {
				ids = append(ids, id)
			}
		}
	})
	return ids, err
}

func (m *memcachedStore) Get(ctx context.Context, id string) (s *Session, err error) {
	err = m.roundTrip(ctx, "mg "+m.prefix+id+" t v", func(r *bufio.Reader) error {
		line, err := r.ReadString('\n')
		if err != nil || line == "EN\r\n" {
			return err
		}
		var size, ttlSeconds int
		if _, err := fmt.Sscanf(line, "VA %d t%d", &size, &ttlSeconds); err != nil || size < 0 || size > maxItemSize {
			return fmt.Errorf("%w: %.100q", errUnexpectedResponse, line)
		}
		lifetime := m.lifetime
		if ttlSeconds >= 0 {
			// TTLs have one-second resolution. Round down, so that a stale session never appears
			// newer.
			lifetime = time.Duration(ttlSeconds-1) * time.Second
		}
		data, err := io.ReadAll(io.LimitReader(r, int64(size)+2)) // including CRLF
		if err == nil && len(data) < size+2 {
			err = io.ErrUnexpectedEOF
		}
		if err == nil {
			s = &Session{id, data[:size], time.Now().Add(lifetime)}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (m *memcachedStore) Put(ctx context.Context, s Session) error {
	command := fmt.Sprintf("set %s%s 0 %d %d\r\n%s", m.prefix, s.ID, s.Expires.Unix(), len(s.Data), s.Data)
	return m.roundTrip(ctx, command, func(r *bufio.Reader) error {
		line, err := r.ReadString('\n')
		if err == nil && line != "STORED\r\n" {
			err = fmt.Errorf("memcached rejected the session: %.100q", line)
		}
		return err
	})
}

func (m *memcachedStore) Close() error {
	if m.conn == nil {
		return nil
	}
	defer func() { m.conn = nil }()
	return m.conn.Close()
}
