package differential

import (
	"fmt"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// startStage starts a pool that is migrating from the files in dir.
func startStage(t *testing.T, h handler, stage string, daemon *harness.Daemon, dir string) *harness.Pool {
	php := harness.PoolConfig{Workers: 4, Ini: []string{"session.save_path=" + dir, "coatcheck.migration_stage=" + stage, "coatcheck.prefix=shop"}}
	switch {
	case stage == "before":
		h = files
	case stage == "after":
	case h == extension:
		php.Ini = append(php.Ini, "session.save_handler=coatcheck_migration", "coatcheck.migration_handler=files")
	case h == composer:
		php.Ini = append(php.Ini, "auto_prepend_file="+docroot()+"/migrate.php")
	}
	return startPool(t, h, daemon, php)
}

// startMigrations starts the files handler, and both implementations in each mix of stages.
func startMigrations(t *testing.T, mixes [][]string) (reference *deployment, candidates []*deployment) {
	dir := newSharedDir(t)
	daemon := harness.StartDaemon(t, daemonSettings)
	for _, h := range []handler{extension, composer} {
		pools := make(map[string]*harness.Pool)
		for _, mix := range mixes {
			site := &deployment{name: fmt.Sprint(h, mix)}
			for _, stage := range mix {
				if pools[stage] == nil {
					pools[stage] = startStage(t, h, stage, daemon, dir)
				}
				site.pools = append(site.pools, pools[stage])
				site.nodes = append(site.nodes, daemon)
			}
			candidates = append(candidates, site)
		}
	}
	return &deployment{name: "files", pools: []*harness.Pool{startStage(t, files, "before", nil, dir)}}, candidates
}

// Every stage behaves like files, alone and during the deploy of its neighbor.
func TestGeneratedScripts_DuringMigration(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	reference, candidates := startMigrations(t, [][]string{
		{"trial"}, {"shadow"}, {"live"}, {"before", "trial"}, {"shadow", "live"}, {"live", "after"},
	})
	runGeneratedScripts(t, reference, candidates, differences)
}

// A shadow request that waits for the file of a trial request holds coatcheck's lock. If the session is
// destroyed meanwhile, it gets no temporary copy, so later arrivals with that cookie wait for it.
func TestGeneratedScripts_TrialBesideShadow(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	reference, candidates := startMigrations(t, [][]string{{"trial", "shadow"}})
	waitsBehindOrphan := difference{applies: func(g *generator, r *request, operation string) bool {
		return acquiresLock(operation) && slices.ContainsFunc(g.running, func(name string) bool {
			other := g.request(name)
			return other != r && g.orphaned[other] && other.sessionID() == r.sessionID()
		})
	}}
	runGeneratedScripts(t, reference, candidates, append(slices.Clone(differences), waitsBehindOrphan))
}
