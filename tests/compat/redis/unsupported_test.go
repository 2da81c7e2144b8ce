package redis

import (
	"crypto/sha1"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const secretScript = "return 'hunter2'"

// sendUnsupported sends unsupported commands and returns the expected counts by kind and name.
func sendUnsupported(c *harness.Redis) map[[2]string]float64 {
	for _, command := range [][]string{
		{"SADD", "hunter2", "hunter2"},
		{"sadd", "k", "v"},
		{"CLIENT", "KILL", "hunter2"},
		{"CONFIG", "SET", "requirepass", "hunter2"},
		{"hunter2"},
		{"CLIENT", "hunter2"},
		{"\xff"},
		{"EVAL", secretScript, "1", "hunter2"},
		{"SCRIPT", "LOAD", secretScript},
		{"MULTI"},
		{"KEYS", "hunter2"},
		{"DISCARD"},
	} {
		c.Do(command...)
	}
	digest := fmt.Sprintf("%.6x", sha1.Sum([]byte(secretScript)))
	return map[[2]string]float64{
		{"command", "sadd"}:        2,
		{"command", "client|kill"}: 1,
		{"command", "config|set"}:  1,
		{"command", "other"}:       3,
		{"script", digest}:         2,
		{"transaction", "keys"}:    1,
	}
}

// phpredis returns false for a reply with the prefix ERR, and most callers take that for a result.
func TestRejections_ThrowInClientsAndFrameworks(t *testing.T) {
	requirePHP(t, hasPHPRedis, "the redis extension")
	requirePHP(t, hasPredis, "Debian's php-predis")
	e := startEndpoint(t, "limits.max_frame = '64KiB'", "redis.max_reply = '64KiB'", "redis.max_arguments = 5000")
	args := []string{"-d", "error_reporting=E_ALL & ~E_DEPRECATED", "php/rejections.php", e.resp}
	supported := dial(t, e.resp).Do("COMMAND", "LIST").Elements
	for _, command := range dial(t, harness.StartRedis(t)).Do("COMMAND", "LIST").Elements {
		isSupported := slices.ContainsFunc(supported, func(r harness.Reply) bool { return r.Text == command.Text })
		if isSubcommand := strings.Contains(command.Text, "|"); !isSupported && !isSubcommand {
			args = append(args, command.Text)
		}
	}
	if !slices.Contains(args, "sadd") {
		t.Fatalf("the unsupported commands are %q", args)
	}
	if got := run(t, "php", args...); got != "done" {
		t.Error(got)
	}
}

func TestUnsupported_IsNamedByDoctorAndStatusPage(t *testing.T) {
	d := harness.NewDaemon(t, "resp = 'unix:DIR/resp'\n")
	d.Start()
	const want = "sadd (2), client|kill (1), config|set (1), keys after MULTI (1)"
	if page := d.AdminGet("/"); strings.Contains(page, "unsupported") {
		t.Error("the status page reports a problem before any request")
	}
	c := d.Redis()
	for _, command := range []string{"SADD k v", "SADD k v", "CLIENT KILL x", "CONFIG SET a b", "MULTI", "KEYS k"} {
		c.Do(strings.Fields(command)...)
	}
	if page := d.AdminGet("/"); !strings.Contains(page, want) {
		t.Errorf("the status page lacks %q:\n%s", want, page)
	}
	report, err := exec.Command(harness.Binary, "doctor", "--socket", d.Socket()).CombinedOutput()
	if err == nil || !regexp.MustCompile(`warning +redis .*`+regexp.QuoteMeta(want)).Match(report) {
		t.Errorf("doctor does not warn of %q: %v\n%s", want, err, report)
	}
}

func TestUnsupported_LogsNamesWithoutArguments(t *testing.T) {
	e := startEndpoint(t)
	for labels := range sendUnsupported(dial(t, e.resp).Redis) {
		want := fmt.Sprintf("kind=%s name=%s ", labels[0], labels[1])
		e.AwaitLog(want)
		if n := strings.Count(e.Log(), want); n != 1 {
			t.Errorf("%q was logged %d times, want once", want, n)
		}
	}
	if strings.Contains(e.Log(), "hunter2") {
		t.Error("the log contains client data")
	}
}

func TestUnsupported_CountsWithBoundedLabels(t *testing.T) {
	d := harness.NewDaemon(t, "resp = 'unix:DIR/resp'\n")
	d.Start()
	c := d.Redis()
	want := sendUnsupported(c)
	for i := range 100 {
		c.Do(fmt.Sprint("command", i))
		c.Do("EVAL", fmt.Sprint("return ", i), "0")
	}
	want[[2]string{"command", "other"}] += 100
	want[[2]string{"script", "other"}] = 101 - 64
	metrics := d.TryMetrics()
	for labels, count := range want {
		series := fmt.Sprintf("coatcheck_resp_unsupported_total{kind=%q,name=%q}", labels[0], labels[1])
		if metrics[series] != count {
			t.Errorf("%s = %v, want %v", series, metrics[series], count)
		}
	}
}
