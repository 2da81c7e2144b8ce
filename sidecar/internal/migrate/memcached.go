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

// memcached has the sessions of php-memcached. It needs memcached 1.6 or later.
type memcached struct {
	address  string
	prefix   string
	lifetime time.Duration

	nc net.Conn // nil: not connected
	r  *bufio.Reader
}

// maxItem is the largest item that memcached can be told to keep.
const maxItem = 1 << 30

var errMemcached = errors.New("the answer is not one of memcached's text protocol")

// ask sends a command and lets read take the whole answer. After an error it begins a new
// connection.
func (m *memcached) ask(ctx context.Context, command string, read func(*bufio.Reader) error) error {
	if m.nc == nil {
		var d net.Dialer
		nc, err := d.DialContext(ctx, "tcp", m.address)
		if err != nil {
			return err
		}
		m.nc, m.r = nc, bufio.NewReader(nc)
	}
	nc := m.nc
	defer context.AfterFunc(ctx, func() { nc.SetDeadline(time.Unix(1, 0)) })()
	_, err := io.WriteString(nc, command+"\r\n")
	if err == nil {
		err = read(m.r)
	}
	if err != nil {
		m.Close()
	}
	return err
}

func (m *memcached) Each(ctx context.Context, do func(Session) error) error {
	ids, err := m.list(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		s, err := m.Get(ctx, id)
		if err == nil && s != nil {
			err = do(*s)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *memcached) list(ctx context.Context) (ids []string, err error) {
	err = m.ask(ctx, "lru_crawler metadump all", func(r *bufio.Reader) error {
		for {
			line, err := r.ReadString('\n')
			switch {
			case err != nil:
				return err
			case line == "END\r\n":
				return nil
			case !strings.HasPrefix(line, "key="):
				return fmt.Errorf("%w, to the request for all keys: %.100q", errMemcached, line)
			}
			key, _, _ := strings.Cut(strings.TrimPrefix(line, "key="), " ")
			if key, err = url.QueryUnescape(key); err != nil {
				return err
			}
			if id, ours := strings.CutPrefix(key, m.prefix); ours && isID(id) {
				ids = append(ids, id)
			}
		}
	})
	return ids, err
}

func (m *memcached) Get(ctx context.Context, id string) (s *Session, err error) {
	err = m.ask(ctx, "mg "+m.prefix+id+" t v", func(r *bufio.Reader) error {
		line, err := r.ReadString('\n')
		if err != nil || line == "EN\r\n" {
			return err
		}
		var size, left int
		if _, err := fmt.Sscanf(line, "VA %d t%d", &size, &left); err != nil || size < 0 || size > maxItem {
			return fmt.Errorf("%w: %.100q", errMemcached, line)
		}
		lifetime := m.lifetime
		if left >= 0 {
			// memcached counts whole seconds, and an older session must not seem newer.
			lifetime = time.Duration(left-1) * time.Second
		}
		data, err := io.ReadAll(io.LimitReader(r, int64(size)+2)) // and the end of the line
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

func (m *memcached) Put(ctx context.Context, s Session) error {
	command := fmt.Sprintf("set %s%s 0 %d %d\r\n%s", m.prefix, s.ID, s.Expires.Unix(), len(s.Data), s.Data)
	return m.ask(ctx, command, func(r *bufio.Reader) error {
		line, err := r.ReadString('\n')
		if err == nil && line != "STORED\r\n" {
			err = fmt.Errorf("memcached does not store the session: %.100q", line)
		}
		return err
	})
}

func (m *memcached) Close() error {
	if m.nc == nil {
		return nil
	}
	defer func() { m.nc = nil }()
	return m.nc.Close()
}
