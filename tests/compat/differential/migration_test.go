package differential

import (
	"fmt"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// startStage starts a pool that is migrating from the files in dir.
func startStage(t *testing.T, h handler, stage string, daemon *harness.Daemon, dir string) *harness.Pool {
	php := harness.PoolConfig{Workers: 4, Ini: []string{"session.save_path=" + dir, "coatcheck.migration_stage=" + stage}}
	if stage == "impatient-trial" { // gives up on every lock, which a script otherwise rarely holds for long enough
		php.Ini = append(php.Ini, "coatcheck.migration_stage=trial", "coatcheck.lock_wait=0")
	}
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

// Every stage behaves like files, alone and during the deploy of its neighbor.
func TestGeneratedScripts_DuringMigration(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	mixes := [][]string{
		{"trial"}, {"impatient-trial"}, {"shadow"}, {"live"},
		{"before", "trial"}, {"trial", "shadow"}, {"impatient-trial", "shadow"}, {"shadow", "live"}, {"live", "after"},
	}
	dir := newSharedDir(t)
	daemon := harness.StartDaemon(t, daemonSettings)
	var candidates []*deployment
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
	reference := &deployment{name: "files", pools: []*harness.Pool{startStage(t, files, "before", nil, dir)}}
	runGeneratedScripts(t, reference, candidates)
}
