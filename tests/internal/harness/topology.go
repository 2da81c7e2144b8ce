package harness

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pelletier/go-toml/v2"
)

// IsAgentRun reports whether COATCHECK_TEST_AGENT is set, as by make test SUITE=agents. NewDaemon
// and StartDaemon then return an agent of three servers.
func IsAgentRun() bool { return os.Getenv("COATCHECK_TEST_AGENT") != "" }

// SkipAgentRun leaves a test out of the run through agents. It is for tests that choose their own
// topology, and for behavior that no client of a cluster can observe.
func SkipAgentRun(t testing.TB, reason string) {
	t.Helper()
	if IsAgentRun() {
		t.Skip("not repeated through an agent: " + reason)
	}
}

// Stores returns the daemons that hold the data: d itself, or the servers of its cluster.
func (d *Daemon) Stores() []*Daemon {
	if d.Cluster == nil {
		return []*Daemon{d}
	}
	return d.Cluster.Servers
}

// Differs reports whether d is an agent, whose outcome differs as the cluster guide says in the
// item with that title. In either topology, it fails the test if there is no such item.
func (d *Daemon) Differs(title string) bool {
	d.t.Helper()
	const guide = "docs/guides/cluster.md"
	content, err := os.ReadFile(filepath.Join(Root, guide))
	Must(d.t, err)
	_, section, _ := strings.Cut(string(content), "\n## Differences")
	section, _, _ = strings.Cut(section, "\n## ")
	if !strings.Contains(section, "\n* **"+title+".**") {
		d.t.Fatalf("%s has no item %q under Differences", guide, title)
	}
	return d.Cluster != nil
}

// removeStoreSettings removes the settings that the cluster guide puts only on servers.
func removeStoreSettings(t testing.TB, settings string) string {
	t.Helper()
	var root map[string]any
	Must(t, toml.Unmarshal([]byte(settings), &root))
	delete(root, "journal")
	memory, _ := root["memory"].(map[string]any)
	delete(memory, "limit")
	delete(memory, "eviction")
	tenants, _ := root["tenants"].(map[string]any)
	for name := range tenants {
		tenant, _ := tenants[name].(map[string]any)
		delete(tenant, "memory_limit")
	}
	remaining, err := toml.Marshal(root)
	Must(t, err)
	return string(remaining)
}
