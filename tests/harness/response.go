package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// Response is the HTTP response of a script in tests/php.
type Response struct {
	Err     error // transport error, if any
	Status  int
	Body    string
	Cookies []*http.Cookie
	Latency time.Duration
	Fields  map[string]any // the JSON object that the script passed to respond()
}

var httpClient = &http.Client{Timeout: Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// Get requests a script with the given session ID. Query parameters of the form ini[name]=value
// override PHP settings.
func (p *Pool) Get(session, script string, query ...string) *Response {
	start := time.Now()
	page := &Response{Fields: make(map[string]any)}
	defer func() { page.Latency = time.Since(start) }()
	r, err := http.NewRequest(http.MethodGet, p.Web.URL+"/"+script+"?"+strings.Join(query, "&"),
		nil)
	if err != nil {
		panic(err) // a malformed URL is a bug in the test
	}
	r.Header.Set("Cookie", "PHPSESSID="+session)
	response, err := httpClient.Do(r)
	if err != nil {
		page.Err = err
		return page
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	page.Err = err
	page.Status = response.StatusCode
	page.Body = string(body)
	page.Cookies = response.Cookies()
	for line := range strings.Lines(page.Body) {
		if strings.HasPrefix(line, "{") {
			page.Err = errors.Join(page.Err, json.Unmarshal([]byte(line), &page.Fields))
		}
	}
	return page
}

func (p *Response) String() string {
	return fmt.Sprintf("status %d, error %v, after %s:\n%.2000s", p.Status, p.Err,
		p.Latency.Round(time.Millisecond), p.Body)
}

// Completed reports whether a complete response with status 200 was received.
func (p *Response) Completed() bool { return p.Err == nil && p.Status == http.StatusOK }

// Warning returns PHP's first warning or error, or "".
func (p *Response) Warning() string {
	for line := range strings.Lines(p.Body) {
		for _, kind := range []string{"Warning", "Notice", "Deprecated", "Fatal error", "PHP "} {
			if strings.HasPrefix(line, kind) {
				return strings.TrimSpace(line)
			}
		}
	}
	return ""
}

// Number returns a numeric field of the response, or -1 if there is none.
func (p *Response) Number(name string) int {
	if n, ok := p.Fields[name].(float64); ok {
		return int(n)
	}
	return -1
}

// MustBeOK asserts that the script completed without warnings.
func (p *Response) MustBeOK(t testing.TB) *Response {
	t.Helper()
	if !p.Completed() || p.Warning() != "" {
		t.Fatalf("want status 200 without warnings, got %s", p)
	}
	return p
}

// MustWarn asserts that PHP's first warning contains all the given substrings.
func (p *Response) MustWarn(t testing.TB, parts ...string) *Response {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(p.Warning(), part) {
			t.Fatalf("want a warning containing %q, got %s", part, p)
		}
	}
	return p
}
