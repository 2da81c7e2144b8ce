package php

import (
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func TestAgent_OnlyUnchangedSessionsSkipTheQuorum(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	harness.RequirePHP(t)
	cluster := harness.StartCluster(t, "")
	forEachHandler(t, siteConfig{workers: 1, cluster: cluster}, func(t *testing.T, s scriptedSite) {
		migration := "ini[session.save_handler]=coatcheck_migration&ini[session.save_path]=" + s.Path("files") +
			"&ini[coatcheck.migration_handler]=files&ini[coatcheck.migration_stage]=live"
		if strings.HasPrefix(s.handler, "packages") {
			migration = "stage=live"
		}
		migrating := s.visitor()
		s.run(migrating, "set:user:eve", migration).MustBeOK(t)
		unlabeled := s.visitor()
		s.run(unlabeled, "set:user:eve", "label_key=none").MustBeOK(t)

		for _, page := range []struct {
			name         string
			visitor      *visitor
			steps, query string
			want         int
		}{
			{"a view", s.login(), "", "", 1},
			{"a bot", s.visitor(), "", "", 1},
			{"a bot in strict mode", s.visitor(), "", strictMode, 1},
			{"a view without locking", s.login(), "", "ini[coatcheck.session_locking]=off", 1},
			{"a change", s.login(), "set:cart:1", "", 0},
			{"a regenerated ID", s.login(), "move", "", 0},
			{"a new label", unlabeled, "", "", 0},
			{"a shorter lifetime", s.login(), "", "ini[session.gc_maxlifetime]=60", 0},
			{"a short lock_wait", s.login(), "", "ini[coatcheck.lock_wait]=0.2", 0},
			{"a migration", migrating, "", migration, 0},
		} {
			before := s.CountBackgroundCommits()
			s.run(page.visitor, page.steps, page.query).MustBeOK(t)
			if got := s.CountBackgroundCommits() - before; got != page.want {
				t.Errorf("%s: %d commits in the background, want %d", page.name, got, page.want)
			}
		}
	})
}
