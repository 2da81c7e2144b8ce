package releases

import (
	"path/filepath"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// Hosts are upgraded one at a time, and the daemon, the extension and the packages apart from each other.
func TestClients_WorkWithOtherRelease(t *testing.T) {
	previous, current := harness.PreviousRelease(t), harness.CurrentBuild()
	version := harness.CurrentVersion(t)
	newPackages := harness.Release{Root: current.Root, Extension: previous.Extension}
	oldPackages := harness.Release{Root: previous.Root, Extension: current.Extension}
	for name, test := range map[string]struct{ daemon, writer, reader harness.Release }{
		"old clients, new daemon":     {current, previous, previous},
		"new clients, old daemon":     {previous, current, current},
		"new packages, old extension": {current, newPackages, newPackages},
		"old packages, new extension": {current, oldPackages, oldPackages},
		"rollback of the clients":     {current, current, previous},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.NewDaemon(t, standaloneSettings)
			d.Binary = test.daemon.Binary
			d.Start()
			site := newSite(t, d)
			seen := make(map[string]observations)
			for _, name := range packages {
				site.run(test.writer, name, "write")
				seen[name] = site.run(test.reader, name, "read")
			}
			for _, path := range listFolders(t) { // each release adds to what the clients must read
				if test.reader.Root == previous.Root && filepath.Base(path) == version {
					continue // the previous packages lack what today's have added
				}
				var want map[string]observations
				folder(path).readJSON(t, "packages", &want)
				for _, name := range packages {
					seen[name].verify(t, name, want[name])
				}
			}
		})
	}
}

// What today's code stores must open in the previous release, or a rollback would lose it.
func TestDataDirectory_OpensInPreviousRelease(t *testing.T) {
	previous := harness.PreviousRelease(t)
	harness.SkipAgentRun(t, "tests/cluster rolls a cluster back")
	for name, stop := range map[string]func(*testing.T, *harness.Daemon){
		"stopped": mustStop,
		"killed":  func(_ *testing.T, d *harness.Daemon) { d.Kill() },
	} {
		t.Run(name, func(t *testing.T) {
			d := harness.StartDaemon(t, standaloneSettings+smallJournal)
			written := recorder{t: t}.fill(d)
			stop(t, d)
			d.Binary = previous.Binary
			d.Start()
			written.verify(t, d, 0)
		})
	}
}
