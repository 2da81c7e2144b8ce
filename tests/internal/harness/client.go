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

// Client is a native protocol connection with test assertions.
type Client struct {
	*client.Client
	t testing.TB
}

// Dial connects to the named socket in the daemon's directory. The connection is closed during test
// cleanup.
func (d *Daemon) Dial(socket string) *Client {
	d.t.Helper()
	c, err := d.TryDial(socket)
	Must(d.t, err)
	d.t.Cleanup(func() { c.Close() })
	return c
}

// TryDial is like Dial, but returns the error. The caller must close the connection.
func (d *Daemon) TryDial(socket string) (*Client, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	c, err := client.Dial(ctx, d.Path(socket), "test")
	if err != nil {
		return nil, err
	}
	return &Client{c, d.t}, nil
}

// Call sends one request on a new connection. params are alternating names and values.
func (d *Daemon) Call(method string, params ...any) (any, error) {
	c, err := d.TryDial("s")
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	return c.Call(ctx, method, Params(params...))
}

// MustCall is like Call, but fails the test on error.
func (d *Daemon) MustCall(method string, params ...any) any {
	d.t.Helper()
	result, err := d.Call(method, params...)
	if err != nil {
		d.t.Fatalf("%s %v: %v", method, params, err)
	}
	return result
}

// Params builds request parameters from alternating names and values.
var Params = client.NewParams

// MustCall sends a request and returns its result. It fails the test on error.
func (c *Client) MustCall(method string, params ...any) any {
	c.t.Helper()
	result, err := c.Call(c.t.Context(), method, Params(params...))
	if err != nil {
		c.t.Fatalf("%s %v: %v", method, params, err)
	}
	return result
}

// MustFail sends a request and asserts that it fails with the given code and reason. An empty
// reason matches an error that has none.
func (c *Client) MustFail(code client.Code, reason, method string, params ...any) *client.Error {
	c.t.Helper()
	result, err := c.Call(c.t.Context(), method, Params(params...))
	return RequireError(c.t, fmt.Sprintf("%s %v: %v", method, params, result), err, code, reason)
}

// RequireError asserts that err is a daemon error with the given code and reason, and returns it.
func RequireError(t testing.TB, what string, err error, code client.Code, reason string) *client.Error {
	t.Helper()
	var e *client.Error
	if errors.As(err, &e) && e.Code == code {
		if got, _ := Detail(e, "reason").(string); got == reason {
			return e
		}
	}
	t.Fatalf("%s: %v, want %s (%s)", what, err, code, reason)
	return nil
}

// Detail returns the named error detail, or nil if it is absent.
func Detail(e *client.Error, key string) any {
	for _, d := range e.Details {
		if d.Key == key {
			return d.Value
		}
	}
	return nil
}

// Field returns result[key]. It fails the test if result is not a map.
func Field(t testing.TB, result any, key string) any {
	t.Helper()
	m, ok := result.(map[string]any)
	if !ok {
		t.Fatalf("result %v is not a map", result)
	}
	return m[key]
}

// SessionHandle returns the handle that identifies a session in listings and logs. It is computed
// independently of the daemon's code.
func SessionHandle(id string) string {
	sum := sha256.Sum256([]byte("coatcheck-session:" + id))
	return hex.EncodeToString(sum[:8])
}
