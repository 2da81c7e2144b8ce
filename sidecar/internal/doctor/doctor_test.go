package doctor

import (
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/status"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// tests/node/doctor covers real installations. These tests cover states that are expensive to produce.

func expectStatus(t *testing.T, name string, run func(check), want Status) {
	t.Helper()
	r := &Report{Status: OK}
	run(r.begin(name, "subject"))
	if len(r.Findings) == 0 || r.Status != want {
		t.Errorf("%s: got %+v, want status %s", name, r.Findings, want)
	}
}

func TestCheckMemory_Thresholds(t *testing.T) {
	for _, c := range []struct {
		contents status.Contents
		want     Status
	}{
		{status.Contents{Memory: 100, LabeledBytes: 35, UnevictableBytes: 39, EvictedSessions: 1, MemoryLimit: 100}, OK},
		{status.Contents{LabeledBytes: 36, UnevictableBytes: 39, MemoryLimit: 100}, Warning},
		{status.Contents{LabeledBytes: 56, MemoryLimit: 100}, OK},
		{status.Contents{LabeledBytes: 57, MemoryLimit: 100}, Warning},
		{status.Contents{MemoryLimit: 100, MemoryDetails: &status.MemoryDetails{IsEvictingProtected: true}}, Warning},
		{status.Contents{UnevictableBytes: 40, MemoryLimit: 100}, Warning},
		{status.Contents{EvictedLabeled: 1, MemoryLimit: 100}, Failed},
		{status.Contents{}, Warning},
	} {
		d := new(daemon)
		d.detailed.Contents = &c.contents
		expectStatus(t, "memory", d.checkMemory, c.want)
	}
}

func TestCheckDisk_Thresholds(t *testing.T) {
	for free, want := range map[int64]Status{0: Failed, 100: Failed, 101: Warning, 299: Warning, 300: OK} {
		d := new(daemon)
		d.detailed.Details = &status.Details{Disk: &status.Disk{FreeBytes: free, SnapshotBytes: 100, JournalBytes: 200}}
		expectStatus(t, "disk", d.checkDisk, want)
	}
}

func TestCheckDisk_SlowFsync(t *testing.T) {
	for disk, want := range map[status.Disk]Status{
		{FsyncMS: 19, SyncsWrites: true}: OK,
		{FsyncMS: 20, SyncsWrites: true}: Warning,
		{FsyncMS: 999}:                   OK,
		{FsyncMS: 1000}:                  Warning,
	} {
		disk.FreeBytes = 1
		d := new(daemon)
		d.detailed.Details = &status.Details{Disk: &disk}
		expectStatus(t, "disk", d.checkDisk, want)
	}
}

func TestCheckCluster_FindsEachProblem(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*status.Cluster)
		want   Status
	}{
		"healthy":          {func(*status.Cluster) {}, OK},
		"not bootstrapped": {func(m *status.Cluster) { m.UUID = "" }, Failed},
		"leaderless":       {func(m *status.Cluster) { m.Leaderless = 1 }, Failed},
		"under-replicated": {func(m *status.Cluster) { m.UnderReplicated = 1 }, Warning},
		"no redundancy":    {func(m *status.Cluster) { m.Replicas = 1 }, Warning},
		"critical zone":    {func(m *status.Cluster) { m.CriticalZone = "a" }, Warning},
		"non-member":       {func(m *status.Cluster) { m.Servers[0].State = "non-member" }, Warning},
		"diverged groups":  {func(m *status.Cluster) { m.Servers[0].AwaitsOperator = true }, Failed},
		"ineligible":       {func(m *status.Cluster) { m.Servers[0].Eligible = false }, Warning},
	} {
		servers := []status.Server{{State: "member", Alive: true, Eligible: true}}
		report := status.Report{Cluster: &status.Cluster{Role: "server", Membership: &status.Membership{UUID: "uuid", Servers: servers}}}
		c.change(report.Cluster)
		d := &daemon{status: report, members: report}
		expectStatus(t, name, d.checkCluster, c.want)
	}
}

func TestCheckVersion_ComparesReleases(t *testing.T) {
	for version, want := range map[string]Status{"1.2.3": OK, "1.2.30": Warning, "2.0.0": Warning} {
		var response []byte
		w := wire.NewWriter(&response)
		w.BeginResponse(1)
		w.Pairs(wire.Fields("version", version))
		frame := response[wire.HeaderSize:]
		p := &pool{
			settings: settings{Extension: "1.2.3"}, daemon: connection{Frames: [][]byte{frame, frame}},
		}
		expectStatus(t, version, p.checkVersion, want)
		p.settings.Exception = `Coatcheck\ProtocolException`
		expectStatus(t, version, p.checkVersion, Failed)
	}
}

func TestDescribeSavePath_OmitsSecrets(t *testing.T) {
	for path, want := range map[string]string{
		"":                                   `""`,
		"2;0600;/srv/a-b/sessions":           `"2;0600;/srv/a-b/sessions"`,
		"unix:///run/redis.sock?auth=secret": `"unix:///run/redis.sock…"`,
		"/run/redis.sock?auth[]=secret":      `"/run/redis.sock…"`,
		"tls://user:secret@host":             `"tls://…"`,
		"user:secret@host:11211":             `"…"`,
		"seed[]=host:7000&auth=secret":       `"…"`,
	} {
		if got := describeSavePath(path); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

func TestReport_OmitsControlCharacters(t *testing.T) {
	r := &Report{Status: OK}
	r.begin("check", "a\x1b[2J").warn("b\x1b[2J", "%s", "c\x1b[2J")
	var text strings.Builder
	if err := r.Print(&text); err != nil || strings.Contains(text.String(), "\x1b") {
		t.Errorf("%v: %q", err, text.String())
	}
}

func TestReportLongWait_BlamesOnlyLongHolder(t *testing.T) {
	for heldMS, isBlamed := range map[int64]bool{16: false, 6000: true} {
		var r Report
		reportLongWait(r.begin("workers", ""), status.Lock{
			ReleaseCommand: "release", Holder: status.Process{Route: "/cart", ElapsedMS: heldMS}, Waiters: []status.Process{{ElapsedMS: 6000}},
		})
		if f := r.Findings[0]; strings.Contains(f.Message, "/cart") != isBlamed || strings.Contains(f.Fix, "`release`") != isBlamed {
			t.Errorf("after %d ms: %+v", heldMS, f)
		}
	}
}
