package redis

import (
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// scrape runs redis_exporter against the server at socket, and returns the samples about that server.
func scrape(t *testing.T, socket string) (samples []string) {
	t.Helper()
	address := net.JoinHostPort(harness.ReserveSubnet(t)+".1", "9121")
	cmd := exec.Command(check.RequireProgram(t, "prometheus-redis-exporter", "redis_exporter"),
		"-redis.addr", "unix://"+socket, "-web.listen-address", address)
	exporter := harness.StartProcess(t, filepath.Join(harness.NewDir(t), "exporter.log"), cmd)
	harness.Eventually(t, harness.Timeout, "redis_exporter accepts connections", func() (bool, string) {
		c, err := net.Dial("tcp", address)
		if err != nil {
			return false, exporter.Tail()
		}
		return c.Close() == nil, ""
	})
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: harness.Timeout}
	response, err := client.Get("http://" + address + "/metrics")
	harness.Must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	harness.Must(t, err)
	samples = filterByPrefix(strings.Split(string(body), "\n"), "redis_")
	if !slices.Contains(samples, "redis_up 1") || strings.Contains(exporter.Log(), "level=error") {
		t.Errorf("the scrape has failed: %s", exporter.Tail())
	}
	return samples
}

func filterByPrefix(lines []string, prefix string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return !strings.HasPrefix(line, prefix) })
}

func TestExporter_CreatesNoMoreSeriesThanForRedis(t *testing.T) {
	want := scrape(t, harness.StartRedis(t))
	got := scrape(t, startEndpoint(t).resp)
	t.Logf("%d series, and %d for Redis", len(got), len(want))
	if len(got) > len(want) {
		t.Errorf("%d series, want at most %d", len(got), len(want))
	}
	const keyCounts = "redis_db_keys"
	if got, want := filterByPrefix(got, keyCounts), filterByPrefix(want, keyCounts); !slices.Equal(got, want) {
		t.Errorf("got %d key counts, want those of Redis: %q", len(got), want)
	}
}

func TestExporter_ReportsKeysInUnannouncedDatabases(t *testing.T) {
	e := startEndpoint(t)
	c := dial(t, e.resp)
	databases := []string{"0", "15", "16", "65535"}
	for _, db := range databases {
		c.Do("SELECT", db)
		c.Do("SET", "k", "v")
	}
	samples := scrape(t, e.resp)
	for _, db := range databases {
		if want := `redis_db_keys{db="db` + db + `"} 1`; !slices.Contains(samples, want) {
			t.Errorf("the scrape lacks %s", want)
		}
	}
}

func TestExporter_SendsNothingUnsupported(t *testing.T) {
	d := harness.NewDaemon(t, "resp = 'unix:DIR/resp'\n")
	d.Start()
	scrape(t, d.Path("resp"))
	want := []string{`coatcheck_resp_unsupported_total{kind="command",name="other"} 0`}
	metrics := strings.Split(d.AdminGet("/metrics"), "\n")
	if got := filterByPrefix(metrics, `coatcheck_resp_unsupported_total{kind="command"`); !slices.Equal(got, want) {
		t.Errorf("unsupported commands: %q, want %q", got, want)
	}
	// The exit status also depends on the host.
	report, _ := exec.Command(harness.Binary, "doctor", "--socket", d.Socket()).CombinedOutput()
	reachedDaemon := regexp.MustCompile(`ok +daemon `).Match(report)
	if !reachedDaemon || regexp.MustCompile(`warning +redis `).Match(report) {
		t.Errorf("doctor reports a problem:\n%s", report)
	}
}
