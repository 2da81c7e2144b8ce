//go:build realapps

package realapps

import (
	"context"
	"html"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

var siteURL = &url.URL{Scheme: "http", Host: "localhost", Path: "/"}

// browser has a cookie jar and follows redirects. Its requests may run concurrently. An
// unexpected status fails the test.
type browser struct {
	t      *testing.T
	client *http.Client
}

func newBrowser(t *testing.T, socket string, cookies ...*http.Cookie) *browser {
	t.Helper()
	jar, err := cookiejar.New(nil)
	harness.Must(t, err)
	jar.SetCookies(siteURL, cookies)
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	t.Cleanup(transport.CloseIdleConnections)
	return &browser{t: t, client: &http.Client{Jar: jar, Transport: transport, Timeout: harness.Timeout}}
}

func (b *browser) get(path string, otherStatuses ...int) string {
	b.t.Helper()
	response, err := b.client.Get(siteURL.String() + path)
	return b.readBody(response, err, otherStatuses...)
}

func (b *browser) post(path string, form url.Values) string {
	b.t.Helper()
	return b.readBody(b.client.PostForm(siteURL.String()+path, form))
}

func (b *browser) readBody(response *http.Response, err error, otherStatuses ...int) string {
	b.t.Helper()
	if err != nil {
		b.t.Error(err)
		return ""
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK && !slices.Contains(otherStatuses, response.StatusCode) {
		b.t.Errorf("%s: status %d, error %v: %.500s", response.Request.URL, response.StatusCode, err, body)
	}
	return string(body)
}

func (b *browser) cookies() []*http.Cookie { return b.client.Jar.Cookies(siteURL) }

func (b *browser) cookie(name string) string {
	b.t.Helper()
	for _, cookie := range b.cookies() {
		if cookie.Name == name {
			return cookie.Value
		}
	}
	b.t.Fatalf("the browser has no cookie %s", name)
	return ""
}

// field returns the value of a page's first input element with this name.
func (b *browser) field(page, name string) string {
	b.t.Helper()
	input := regexp.MustCompile(`<input [^>]*name=["']` + name + `["'][^>]*>`).FindString(page)
	match := regexp.MustCompile(` value=["']([^"']*)`).FindStringSubmatch(input)
	if match == nil {
		b.t.Fatalf("the page has no field %s: %.2000s", name, page)
	}
	return html.UnescapeString(match[1])
}
