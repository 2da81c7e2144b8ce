// Package fastcgi queries the ping and status endpoints of a php-fpm pool.
package fastcgi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/yookoala/gofast"
)

// Pool asks a php-fpm pool for its ping and its status.
type Pool struct {
	// Address is where the pool listens: "unix:/path/to.sock" or "host:port".
	Address string

	// StatusAddress is the pool's pm.status_listen, which answers even while all workers are busy.
	// If it is empty, the status waits for a worker.
	StatusAddress string
}

// Status is the state of a pool's workers.
type Status struct {
	Pool    string // its name
	Workers int
	Busy    int
	Queue   int // connections that wait for a worker; 0 if the system cannot tell
}

// Ping checks that a worker of the pool answers.
func (p *Pool) Ping(ctx context.Context) error {
	_, err := get(ctx, p.Address, "/ping", "")
	if err != nil {
		return fmt.Errorf("ping php-fpm at %s (ping.path = /ping): %w", p.Address, err)
	}
	return nil
}

// Status asks the pool about its workers. It counts them by their states, because php-fpm's own
// "active processes" also counts workers that only hold a kept connection.
func (p *Pool) Status(ctx context.Context) (Status, error) {
	const path = "/status"
	address := cmp.Or(p.StatusAddress, p.Address)
	body, err := get(ctx, address, path, "json&full")
	var page struct {
		Pool      string `json:"pool"`
		Queue     int    `json:"listen queue"`
		Processes []struct {
			State string `json:"state"`
			URI   string `json:"request uri"`
		} `json:"processes"`
	}
	if err == nil {
		err = json.Unmarshal(body, &page)
	}
	if err != nil {
		return Status{}, fmt.Errorf("status of php-fpm at %s (pm.status_path = %s): %w", address, path, err)
	}
	s := Status{Pool: page.Pool, Queue: page.Queue, Workers: len(page.Processes)}
	for _, w := range page.Processes {
		switch w.State {
		case "Getting request informations", "Running", "Ending", "Finishing":
			if !strings.HasPrefix(w.URI, path+"?") { // otherwise it answers this question
				s.Busy++
			}
		}
	}
	return s, nil
}

// poolTimeout is how long php-fpm may take to answer a ping or a status request.
const poolTimeout = 2 * time.Second

// get fetches one of php-fpm's own pages.
func get(ctx context.Context, address, path, query string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, poolTimeout)
	defer cancel()
	network := "tcp"
	addr, isUnix := strings.CutPrefix(address, "unix:")
	if isUnix {
		network = "unix"
	}
	nc, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	// gofast waits for a read or a write without a limit; closing the connection is what ends it.
	defer context.AfterFunc(ctx, func() { nc.Close() })()
	client, err := gofast.SimpleClientFactory(func() (net.Conn, error) { return nc, nil })()
	if err != nil {
		return nil, err
	}
	// The request is there for its context: without one, gofast hangs on a header line that it
	// finds too long.
	raw, err := http.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
	if err != nil {
		return nil, err
	}
	request := gofast.NewRequest(raw)
	request.Params = map[string]string{
		"SCRIPT_FILENAME": path, "SCRIPT_NAME": path, "REQUEST_URI": path, "QUERY_STRING": query,
		"REQUEST_METHOD": http.MethodGet, "SERVER_PROTOCOL": "HTTP/1.1",
	}
	pipe, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	answer := capture{header: make(http.Header)}
	err = pipe.WriteTo(&answer, io.Discard)
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("no worker answered: %w", ctx.Err())
	case err != nil:
		return nil, err
	case answer.status != http.StatusOK:
		return nil, fmt.Errorf("php-fpm answered %d: set the path in the pool's configuration", answer.status)
	case answer.Len() == 0:
		return nil, errors.New("php-fpm's answer is empty")
	}
	return answer.Bytes(), nil
}

// capture is the http.ResponseWriter that gofast writes to.
type capture struct {
	bytes.Buffer
	header http.Header
	status int
}

func (c *capture) Header() http.Header    { return c.header }
func (c *capture) WriteHeader(status int) { c.status = status }
