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
	c.Servers[0].Binary = harness.PreviousRelease(t).Binary
	c.Bootstrap("")
	agent := c.StartAgent("")
	c.AwaitBalance()
	expect(t, run(agent, "members"), `server1 .* \d+\.\d+\.\d+\n`, `server2 .* \d+\.\d+\.\d+\n`)
	expect(t, run(agent, "doctor"), `warning +cluster +the nodes run different versions: \d+\.\d+\.\d+ on server1; `)
	client := agent.Dial("s")
	for i := range 100 {
		client.MustCall("kv.hsetnx", "key", fmt.Sprint("hash", i), "field", "f", "value", "v")
		store(client, fmt.Sprint("id", i), "42", "x")
	}
	expect(t, run(agent, "kv", "largest"), `hash\d+`)
	expect(t, run(agent, "sessions", "end", "--label", "42"), "^100\n")

	c.Servers[2].Kill()
	expect(t, run(agent, "sessions", "--label", "42", "--ended"), "ended_by_operator",
		"server1 is complete since", "server2 is complete since", "server3 did not respond")
	c.Servers[2].Start()
	harness.Eventually(t, harness.Timeout, "the restarted server responds", func() (bool, string) {
		output := run(agent, "sessions", "--ended", "--limit", "1")
		return strings.Contains(output, "server3 is complete since"), output
	})
}
