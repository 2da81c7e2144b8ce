package cluster

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

type contentionReport struct {
	Routes []struct {
		Route      string `json:"route"`
		Waits      int    `json:"waits"`
		Holds      int    `json:"holds"`
		Suggestion struct {
			Code string `json:"code"`
		} `json:"suggestion"`
	} `json:"routes"`
	MissingNodes []string `json:"missing_nodes"`
}

func fetchContention(t *testing.T, d *harness.Daemon) contentionReport {
	t.Helper()
	var status struct {
		Contention contentionReport `json:"contention"`
	}
	harness.Must(t, d.Dial("s").CallInto(t.Context(), "server.status", harness.Params("contention", true), &status))
	return status.Contention
}

func TestContention_CombinesHolderAndWaiterOfDifferentAgents(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	c := harness.StartCluster(t, "")
	holderNode := c.StartAgent("cluster.name = 'web1'\n")
	waiterNode := c.StartAgent("cluster.name = 'web2'\n")
	holder := holderNode.Dial("s")
	holder.MustCall("session.open", "id", "abc", "token", "t", "wait_ms", 10_000, "route", "export", "framework", "laravel")
	waiter := waiterNode.Dial("s")
	opened := make(chan any, 1)
	go func() {
		result, err := waiter.Call(t.Context(), "session.open", harness.Params("id", "abc", "token", "u", "wait_ms", 600_000, "route", "cart"))
		if err != nil {
			t.Error(err)
		}
		opened <- result
	}()
	harness.Eventually(t, harness.Timeout, "the request waits", func() (bool, string) {
		waiters := fmt.Sprint(harness.Field(t, waiterNode.MustCall("server.status"), "waiters"))
		return waiters == "1", waiters
	})
	holder.MustCall("session.release", "id", "abc", "token", "t")
	if got := harness.Field(t, <-opened, "blocked_by"); got != "export" {
		t.Errorf("blocked_by = %v, want export", got)
	}

	awaitReport := func(d *harness.Daemon, want string) {
		t.Helper()
		harness.Eventually(t, harness.Timeout, "the report is "+want, func() (bool, string) {
			got := strings.TrimSpace(fmt.Sprint(fetchContention(t, d)))
			return got == want, got
		})
	}
	for _, d := range append([]*harness.Daemon{holderNode, waiterNode}, c.Servers...) {
		awaitReport(d, "{[{export 1 1 {->mergeSession()}}] []}")
	}

	// Denials and hold times reach the other agent too.
	holder.MustCall("session.open", "id", "abc", "token", "v", "policy", "unlocked", "route", "export")
	awaitReport(waiterNode, "{[{export 1 1 {->mergeSession()}} {cart 1 0 {}}] []}")
	report := harness.Field(t, waiterNode.MustCall("server.status", "contention", true), "contention")
	if export := harness.Field(t, report, "routes").([]any)[0]; fmt.Sprint(harness.Field(t, export, "held_ms")) == "0" {
		t.Errorf("the other agent's hold time is missing: %v", export)
	}

	// A change on any node withdraws the suggestion.
	writer := c.Servers[1].Dial("s")
	read := writer.MustCall("session.open", "id", "def", "token", "t", "route", "export")
	writer.MustCall("session.commit", "id", "def", "token", "t", "fencing_token", harness.Field(t, read, "fencing_token"),
		"data", "x", "ttl_ms", 60_000, "release", true)
	awaitReport(waiterNode, "{[{export 1 2 {}} {cart 1 0 {}}] []}")

	c.Servers[1].Signal(syscall.SIGKILL)
	awaitReport(waiterNode, "{[{export 1 1 {}} {cart 1 0 {}}] [server2]}")
}
