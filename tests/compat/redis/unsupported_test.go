package redis

import (
	"crypto/sha1"
	"fmt"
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

func TestUnsupported_LogsNamesWithoutArguments(t *testing.T) {
	e := startEndpoint(t)
	for labels := range sendUnsupported(dial(t, e.resp).Redis) {
		want := fmt.Sprintf("kind=%s name=%s ", labels[0], labels[1])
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
