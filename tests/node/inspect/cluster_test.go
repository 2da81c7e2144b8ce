package inspect

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestCluster_NamesOlderSilentAndRestartedServers(t *testing.T) {
	check.Slow(t)
	harness.SkipAgentRun(t, "it starts its own cluster")
	c := harness.PrepareCluster(t)
	c.Servers[0].Binary = harness.FirstRelease(t).Binary
	c.Bootstrap("")
	agent := c.StartAgent("")
	c.AwaitBalance()
	expect(t, run(agent, "members"), `server1 .* 0\.1\.0\n`, `server2 .* 0\.[2-9]\.\d+\n`)
	expect(t, run(agent, "doctor"), `warning +cluster +the nodes run different versions: 0\.1\.0 on server1; `)
	expect(t, run(agent, "kv", "largest"), "upgrade the server")
	client := agent.Dial("s")
	refused := 0
	for i := range 100 {
		if _, err := agent.Call("kv.hsetnx", "key", fmt.Sprint(i), "field", "f", "value", "v"); err != nil {
			expect(t, err.Error(), "upgrade the server")
			refused++
		}
		store(client, fmt.Sprint("id", i), "42", "x")
	}
	if refused == 0 || refused == 100 {
		t.Errorf("%d of 100 new operations were refused, want those that the older server leads", refused)
	}
	expect(t, run(agent, "sessions", "end", "--label", "42"), "^100\n")

	c.Servers[2].Kill()
	expect(t, run(agent, "sessions", "--label", "42", "--ended"), "ended_by_operator",
		"server1 runs an older release", "server2 is complete since", "server3 did not respond")
	c.Servers[2].Start()
	harness.Eventually(t, harness.Timeout, "the restarted server responds", func() (bool, string) {
		output := run(agent, "sessions", "--ended", "--limit", "1")
		return strings.Contains(output, "server3 is complete since"), output
	})
}
