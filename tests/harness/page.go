package harness

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// Page is the answer of a script in tests/php.
type Page struct {
	Err     error // nil if the answer is complete
	Status  int
	Body    string
	Cookies []*http.Cookie
	Took    time.Duration
	Facts   map[string]any // what the script told by answer()
}

var browser = &http.Client{Timeout: Patience, Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// Get runs a script for a visitor with this session id. The query may have ini[name]=value
// settings.
func (p *Pool) Get(session, script string, query ...string) *Page {
	began, page := time.Now(), &Page{Facts: make(map[string]any)}
	defer func() { page.Took = time.Since(began) }()
	r, err := http.NewRequest(http.MethodGet, p.Web.URL+"/"+script+"?"+strings.Join(query, "&"),
		nil)
	if err != nil {
		panic(err) // the tests write the addresses
	}
	r.Header.Set("Cookie", "PHPSESSID="+session)
	response, err := browser.Do(r)
	if err != nil {
		page.Err = err
		return page
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	page.Err, page.Status, page.Body = err, response.StatusCode, string(body)
	page.Cookies = response.Cookies()
	for line := range strings.Lines(page.Body) {
		if strings.HasPrefix(line, "{") {
			json.Unmarshal([]byte(line), &page.Facts)
		}
	}
	return page
}

func (p *Page) String() string {
	return fmt.Sprintf("status %d, error %v, after %s:\n%.2000s", p.Status, p.Err,
		p.Took.Round(time.Millisecond), p.Body)
}

// Ended reports whether the script ran to its end.
func (p *Page) Ended() bool { return p.Err == nil && p.Status == http.StatusOK }

// Warning returns PHP's first warning or error, or "".
func (p *Page) Warning() string {
	for line := range strings.Lines(p.Body) {
		for _, kind := range []string{"Warning", "Notice", "Deprecated", "Fatal error", "PHP "} {
			if strings.HasPrefix(line, kind) {
				return strings.TrimSpace(line)
			}
		}
	}
	return ""
}

// Number returns a numeric fact, or -1.
func (p *Page) Number(name string) int {
	if n, ok := p.Facts[name].(float64); ok {
		return int(n)
	}
	return -1
}

// MustBeOK fails the test unless the script ran to its end without a warning.
func (p *Page) MustBeOK(t testing.TB) *Page {
	t.Helper()
	if !p.Ended() || p.Warning() != "" {
		t.Fatalf("the page is not in order: %s", p)
	}
	return p
}

// MustWarn fails the test unless PHP's first warning has all these words.
func (p *Page) MustWarn(t testing.TB, words ...string) *Page {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(p.Warning(), word) {
			t.Fatalf("no warning says %q: %s", word, p)
		}
	}
	return p
}
