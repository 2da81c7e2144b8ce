package harness

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/client"
)

// Client is a client of one of the daemon's sockets.
type Client struct {
	*client.Client
	t testing.TB
}

// Dial connects to one of the daemon's sockets until the end of the test.
func (d *Daemon) Dial(socket string) *Client {
	d.t.Helper()
	c, err := d.TryDial(socket)
	Must(d.t, err)
	d.t.Cleanup(func() { c.Close() })
	return c
}

// TryDial is like Dial, but returns the error. The caller must close the connection.
func (d *Daemon) TryDial(socket string) (*Client, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	c, err := client.Dial(ctx, d.Path(socket), "test")
	if err != nil {
		return nil, err
	}
	return &Client{c, d.t}, nil
}

// Call sends one request over a connection of its own.
func (d *Daemon) Call(method string, params ...any) (any, error) {
	c, err := d.TryDial("s")
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	return c.Call(ctx, method, P(params...))
}

// Ask calls a method over a connection of its own, and fails the test if the method fails.
func (d *Daemon) Ask(method string, params ...any) any {
	d.t.Helper()
	result, err := d.Call(method, params...)
	if err != nil {
		d.t.Fatalf("%s %v: %v", method, params, err)
	}
	return result
}

// P makes parameters from names and values in turn.
var P = client.NewParams

// Ask calls a method and fails the test if the method fails.
func (c *Client) Ask(method string, params ...any) any {
	c.t.Helper()
	result, err := c.Call(c.t.Context(), method, P(params...))
	if err != nil {
		c.t.Fatalf("%s %v: %v", method, params, err)
	}
	return result
}

// Fails calls a method and fails the test unless the method fails with this code and reason. An
// error without a reason has the reason "".
func (c *Client) Fails(code client.Code, reason, method string, params ...any) *client.Error {
	c.t.Helper()
	result, err := c.Call(c.t.Context(), method, P(params...))
	return Refused(c.t, fmt.Sprintf("%s %v: %v", method, params, result), err, code, reason)
}

// Refused fails the test unless err is an error of the daemon with this code and reason.
func Refused(t testing.TB, what string, err error, code client.Code, reason string) *client.Error {
	t.Helper()
	var e *client.Error
	if errors.As(err, &e) && e.Code == code {
		if why, _ := Detail(e, "reason").(string); why == reason {
			return e
		}
	}
	t.Fatalf("%s: %v, want %s (%s)", what, err, code, reason)
	return nil
}

// Detail returns a detail of an error, or nil.
func Detail(e *client.Error, key string) any {
	for _, d := range e.Details {
		if d.Key == key {
			return d.Value
		}
	}
	return nil
}

// Field returns an entry of a result that is a map.
func Field(t testing.TB, result any, key string) any {
	t.Helper()
	m, ok := result.(map[string]any)
	if !ok {
		t.Fatalf("%v is no map", result)
	}
	return m[key]
}

// SessionHandle returns the handle that identifies a session in listings and logs. It is computed
// independently of the daemon's code.
func SessionHandle(id string) string {
	sum := sha256.Sum256([]byte("coatcheck-session:" + id))
	return hex.EncodeToString(sum[:8])
}
