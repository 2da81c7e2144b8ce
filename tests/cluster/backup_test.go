package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cespare/xxhash/v2"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// backupSite is a cluster with encrypted journals and one agent, which keeps running while the
// servers are replaced.
type backupSite struct {
	*cluster
	agent   *node
	keyFile string
}

func startBackupSite(t *testing.T, servers int) *backupSite {
	t.Helper()
	keyFile := filepath.Join(harness.NewDir(t), "keys")
	harness.Must(t, os.WriteFile(keyFile, []byte(strings.Repeat("ab", 32)), 0o600))
	cl := startCluster(t, config{servers: servers, agents: 1, beforeStart: func(n *node) {
		if n.role == roleServer {
			n.Env = append(n.Env, "COATCHECK_JOURNAL_KEY_FILE="+keyFile)
		}
	}})
	return &backupSite{cluster: cl, agent: cl.agents[0], keyFile: keyFile}
}

// foundNewCluster starts and bootstraps the first three servers, and waits for the agent to follow.
func (s *backupSite) foundNewCluster() {
	s.t.Helper()
	for _, server := range s.servers[:3] {
		server.start()
	}
	s.bootstrap(s.servers[:3]...)
	s.agent.awaitReady()
}

func (s *backupSite) killServers() {
	for _, server := range s.servers {
		if server.Running() {
			server.Kill()
		}
	}
}

func (s *backupSite) emptyDataDirs(servers ...*node) {
	s.t.Helper()
	for _, server := range servers {
		harness.Must(s.t, os.RemoveAll(server.dataDir()))
		harness.Must(s.t, os.Mkdir(server.dataDir(), 0o700))
	}
}

func (s *backupSite) newCommand(n *node, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), harness.Binary, args...)
	cmd.Env = append(harness.Environment(), "COATCHECK_SOCKET="+n.Socket(), "COATCHECK_DATA="+n.dataDir())
	return cmd
}

// mustRun runs the CLI on a node, and checks its exit code and that its output contains want.
func (s *backupSite) mustRun(n *node, code int, want string, args ...string) {
	s.t.Helper()
	cmd := s.newCommand(n, args...)
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !bytes.Contains(output, []byte(want)) {
		s.t.Fatalf("coatcheck %q: %v, want exit code %d and %q:\n%s", args, err, code, want, output)
	}
}

const backupSessions = 200 // enough to reach every group

func backupSessionID(i int) string { return fmt.Sprintf("backup%026d", i) }

func (s *backupSite) dialAgent() *client.Client {
	s.t.Helper()
	c, err := client.Dial(s.t.Context(), s.agent.Socket(), "test")
	harness.Must(s.t, err)
	s.t.Cleanup(func() { c.Close() })
	return c
}

// writeBackupSession stores n in a session.
func writeBackupSession(ctx context.Context, c *client.Client, i int, n int64) error {
	token := rand.Text()
	opened, err := c.Call(ctx, "session.open", client.NewParams("id", backupSessionID(i), "token", token, "wait_ms", 5000))
	if err != nil {
		return err
	}
	_, err = c.Call(ctx, "session.commit", client.NewParams("id", backupSessionID(i), "token", token,
		"fencing_token", opened.(map[string]any)["fencing_token"], "data", fmt.Sprint(n), "ttl_ms", 3_600_000, "release", true))
	return err
}

func (s *backupSite) writeSessions(n int64) {
	s.t.Helper()
	c := s.dialAgent()
	for i := range backupSessions {
		harness.Must(s.t, writeBackupSession(s.t.Context(), c, i, n))
	}
}

// readSessions returns the number in each session, or 0 if it does not exist.
func (s *backupSite) readSessions() (numbers [backupSessions]int64) {
	s.t.Helper()
	for i := range numbers {
		opened := s.agent.MustCall("session.open", "id", backupSessionID(i)).(map[string]any)
		if data, _ := opened["data"].([]byte); len(data) > 0 {
			var err error
			numbers[i], err = strconv.ParseInt(string(data), 10, 64)
			harness.Must(s.t, err)
		}
	}
	return numbers
}

func (s *backupSite) requireSessions(want int64) {
	s.t.Helper()
	for i, n := range s.readSessions() {
		if n != want {
			s.t.Fatalf("session %d has %d, want %d", i, n, want)
		}
	}
}

// acquireLock acquires a lock without a lease and returns the fencing token.
func (s *backupSite) acquireLock(name string) uint64 {
	s.t.Helper()
	grant := s.agent.MustCall("lock.acquire", "name", name, "token", rand.Text())
	token, err := strconv.ParseUint(fmt.Sprint(harness.Field(s.t, grant, "fencing_token")), 10, 64)
	harness.Must(s.t, err)
	return token
}

// startWriter increments the sessions through the agent until stop is called. acknowledged holds
// their last acknowledged numbers.
func (s *backupSite) startWriter() (acknowledged *[backupSessions]atomic.Int64, stop func()) {
	acknowledged = new([backupSessions]atomic.Int64)
	c := s.dialAgent()
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for n := int64(2); ctx.Err() == nil; n++ {
			// Writes may fail while a leader is down. The backup need not contain those.
			if i := int(n % backupSessions); writeBackupSession(ctx, c, i, n) == nil {
				acknowledged[i].Store(n)
			}
		}
	})
	return acknowledged, func() {
		cancel()
		running.Wait()
	}
}

func TestBackup_SurvivesLeaderKillAndRestoresIntoNewCluster(t *testing.T) {
	check.Slow(t)
	s := startBackupSite(t, 3)
	s.writeSessions(1)
	// The first segment of the backup then ends after about a third of the shards.
	value := make([]byte, 100<<10)
	rand.Read(value)
	const values = 256
	for i := range values {
		s.agent.MustCall("kv.setnx", "key", fmt.Sprint("value", i), "value", value)
	}
	s.agent.MustCall("lock.acquire", "name", "held", "token", "job", "lease_ms", 3_600_000)
	s.acquireLock("without a lease")
	s.agent.seedCache()
	const destroyed = "destroyed00000000000000000000000"
	s.agent.MustCall("session.commit", "id", destroyed, "data", "secret", "ttl_ms", 3_600_000)
	staleToken := harness.Field(t, s.agent.MustCall("session.open", "id", destroyed), "fencing_token")
	s.agent.MustCall("session.destroy", "id", destroyed)
	file := filepath.Join(harness.NewDir(t), "backup.tar")
	s.mustRun(s.agent, 1, "pass --key-file", "backup", file)

	acknowledged, stopWriter := s.startWriter()
	defer stopWriter()
	harness.Eventually(t, waitTimeout, "every session was rewritten", func() (bool, string) {
		return acknowledged[1].Load() > 0, ""
	})
	var before [backupSessions]int64
	for i := range before {
		before[i] = max(1, acknowledged[i].Load())
	}
	backup := s.newCommand(s.agent, "backup", "--key-file", s.keyFile, "-")
	var stderr, archive bytes.Buffer
	backup.Stderr = &stderr
	stdout, err := backup.StdoutPipe()
	harness.Must(t, err)
	harness.Must(t, backup.Start())
	_, err = io.CopyN(&archive, stdout, 1<<20) // the command now blocks in its first segment
	harness.Must(t, err)
	if s.servers[1].Metric(groupsLedMetric) < 1 {
		t.Fatal("the victim leads no group")
	}
	s.servers[1].Kill()
	_, err = io.Copy(&archive, stdout)
	if err := errors.Join(err, backup.Wait()); err != nil {
		t.Fatalf("backup: %v: %s", err, &stderr)
	}
	stopWriter()
	if bytes.Contains(archive.Bytes(), []byte(backupSessionID(0))) {
		t.Error("the backup is not encrypted")
	}
	harness.Must(t, os.WriteFile(file, archive.Bytes(), 0o600))
	lastToken := s.acquireLock("after the backup")

	s.servers[2].Kill()
	s.mustRun(s.agent, 69, "not all data is available", "backup", "--timeout", "1s", "--key-file", s.keyFile, file)
	if kept, err := os.ReadFile(file); err != nil || !bytes.Equal(kept, archive.Bytes()) {
		t.Fatalf("a failed backup replaced the file: %v", err)
	}

	s.killServers()
	s.mustRun(s.servers[2], 1, "restore into an empty directory", "restore", "--key-file", s.keyFile, file)
	s.emptyDataDirs(s.servers...)
	s.mustRun(s.servers[2], 0, "the backup is valid", "restore", "--key-file", s.keyFile, file)
	s.foundNewCluster()
	s.servers[2].Kill() // the others must have received the data
	harness.Eventually(t, waitTimeout, "the other servers lead all groups", func() (bool, string) {
		led := s.servers[0].Metric(groupsLedMetric) + s.servers[1].Metric(groupsLedMetric)
		return led == numGroups, fmt.Sprint(led)
	})
	s.agent.checkCacheDropped()
	for i, n := range s.readSessions() {
		if n < before[i] {
			t.Errorf("session %d has %d, but %d was acknowledged before the backup", i, n, before[i])
		}
	}
	for i := range values {
		if got, _ := s.agent.MustCall("kv.get", "key", fmt.Sprint("value", i)).([]byte); !bytes.Equal(got, value) {
			t.Fatalf("value %d was not restored", i)
		}
	}
	_, err = s.agent.Call("session.commit", "id", destroyed, "fencing_token", staleToken, "data", "secret", "ttl_ms", 3_600_000)
	harness.RequireError(t, "a stale write to a destroyed session", err, client.Refused, "destroyed")
	_, err = s.agent.Call("lock.acquire", "name", "held", "token", "other")
	harness.RequireError(t, "acquiring a lock that was held", err, client.Busy, "wait_timeout")
	s.acquireLock("without a lease")
	if token := s.acquireLock("after the backup"); token <= lastToken {
		t.Errorf("fencing token %d follows %d", token, lastToken)
	}
}

// All values are in one shard, whose leader is upgraded and rolled back in the middle of it.
func TestBackup_IsCompleteWhileLeadersChangeRelease(t *testing.T) {
	previous := harness.PreviousRelease(t)
	cl := startCluster(t, config{agents: 1, beforeStart: func(n *node) {
		if n.role == roleServer {
			n.Binary = previous.Binary
		}
	}})
	s := &backupSite{cluster: cl, agent: cl.agents[0]}
	const values, valuesPerRequest = 6000, 200
	value := make([]byte, 4<<10)
	rand.Read(value)
	var keys []any
	for len(keys) < values {
		if key := randomHex(); xxhash.Sum64String(key)>>56 == 0 {
			keys = append(keys, key)
		}
	}
	for chunk := range slices.Chunk(keys, valuesPerRequest) {
		s.agent.MustCall("kv.mset", "keys", chunk, "values", slices.Repeat([]any{value}, len(chunk)))
	}

	backup := s.newCommand(s.agent, "backup", "-")
	var stderr, archive bytes.Buffer
	backup.Stderr = &stderr
	stdout, err := backup.StdoutPipe()
	harness.Must(t, err)
	harness.Must(t, backup.Start())
	const segmentBytes = 8 << 20 // the command reads that much before it writes, and so blocks
	for i, binary := range []string{harness.Binary, previous.Binary} {
		_, err = io.CopyN(&archive, stdout, int64(i)*segmentBytes+1<<20-int64(archive.Len()))
		harness.Must(t, err)
		for _, server := range s.servers {
			server.mustStop()
			server.Binary = binary
			server.start()
			server.awaitReady()
		}
	}
	_, err = io.Copy(&archive, stdout)
	if err := errors.Join(err, backup.Wait()); err != nil {
		t.Fatalf("backup: %v: %s", err, &stderr)
	}

	restored := harness.NewDaemon(t, "data = 'DIR/data'")
	harness.Must(t, os.Mkdir(restored.Path("data"), 0o700))
	harness.Must(t, os.WriteFile(restored.Path("backup.tar"), archive.Bytes(), 0o600))
	s.mustRun(s.agent, 0, "the backup is valid", "restore", "--data", restored.Path("data"), restored.Path("backup.tar"))
	restored.Start()
	if found := toInt64(restored.MustCall("kv.exists", "keys", keys)); found != values {
		t.Errorf("the backup has %d of %d values", found, values)
	}
}

func TestExport_ReadsClusterThroughAgent(t *testing.T) {
	check.Slow(t)
	s := startBackupSite(t, 3)
	s.writeSessions(7)
	s.agent.MustCall("session.destroy", "id", backupSessionID(0))
	s.agent.MustCall("session.commit", "id", "other", "prefix", "other", "data", "1", "ttl_ms", 3_600_000)
	dir := harness.NewDir(t)
	s.mustRun(s.agent, 0, fmt.Sprintf("\n  %d copied", backupSessions-1),
		"export", "--user", strconv.Itoa(os.Getuid()), "--save-path", "", dir)
	for i := 1; i < backupSessions; i++ {
		if data, err := os.ReadFile(filepath.Join(dir, "sess_"+backupSessionID(i))); string(data) != "7" {
			t.Fatalf("session %d: %q, %v", i, data, err)
		}
	}
}

func TestRecover_FromOneOfThreeIgnoresOldServer(t *testing.T) {
	check.Slow(t)
	s := startBackupSite(t, 3)
	survivor, old := s.servers[0], s.servers[2]
	s.writeSessions(1)
	// With one server down, every acknowledged write is in the survivor's log.
	old.mustStop()
	s.writeSessions(2)
	s.agent.seedCache()
	s.acquireLock("held")
	lastToken := s.acquireLock("released")
	s.agent.MustCall("lock.force_release", "name", "released")
	s.mustRun(survivor, 1, "another daemon uses this directory", "cluster", "recover", "--key-file", s.keyFile)
	s.killServers()

	s.mustRun(survivor, 0, "32 of 32 groups recovered from server0", "cluster", "recover", "--key-file", s.keyFile)
	s.mustRun(survivor, 1, "already recovered", "cluster", "recover", "--key-file", s.keyFile)
	s.mustRun(survivor, 0, "32 of 32 groups recovered from server0",
		"cluster", "recover", "--dry-run", "--key-file", s.keyFile, "--data", survivor.Path("data/before-recovery"))
	harness.Must(t, os.Rename(old.dataDir(), old.Path("old")))
	s.emptyDataDirs(s.servers[1:]...)
	s.foundNewCluster()
	s.requireSessions(2)
	s.agent.checkCacheDropped()
	_, err := s.agent.Call("lock.acquire", "name", "held", "token", "other")
	harness.RequireError(t, "acquiring a lock that was held", err, client.Busy, "wait_timeout")
	if token := s.acquireLock("released"); token <= lastToken {
		t.Errorf("fencing token %d follows %d", token, lastToken)
	}

	// The old server returns with its name, its address and the old cluster's log.
	old.mustStop()
	harness.Must(t, os.RemoveAll(old.dataDir()))
	harness.Must(t, os.Rename(old.Path("old"), old.dataDir()))
	old.start()
	survivor.AwaitLog("ignoring server of another cluster")
	s.requireSessions(2)
	s.writeSessions(3)
	s.requireSessions(3)
	if led := old.Metric(groupsLedMetric); led != 0 {
		t.Errorf("the old server leads %v groups", led)
	}
}

func TestRecover_CombinesSurvivorsOrReportsMissingGroups(t *testing.T) {
	check.Slow(t)
	s := startBackupSite(t, 4)
	s.writeSessions(1)
	s.killServers()
	recoverOn := func(n *node, code int, want string, args ...string) {
		t.Helper()
		s.mustRun(n, code, want, append([]string{"cluster", "recover", "--key-file", s.keyFile}, args...)...)
	}
	recoverOn(s.servers[0], 77, "groups MISSING, placed on server1, server2, server3")
	// Three of the four servers include a member of every quorum.
	recoverOn(s.servers[0], 0, "Recovered.", s.servers[1].dataDir(), s.servers[2].dataDir())
	recoverOn(s.servers[3], 0, "Recovered.", "--accept-data-loss")
	s.emptyDataDirs(s.servers[1:3]...)
	s.foundNewCluster()
	s.requireSessions(1)
}

const cachedKeys = 200 // enough for every group

// seedCache stores cache entries and one value that is state.
func (n *node) seedCache() {
	for i := range cachedKeys {
		n.MustCall("kv.set", "bucket", "cache", "key", fmt.Sprint(i), "value", "stale", "evictable", true)
	}
	n.MustCall("kv.set", "bucket", "cache", "key", "state", "value", "kept")
}

func (n *node) checkCacheDropped() {
	n.cluster.t.Helper()
	for i := range cachedKeys {
		if got := n.callWithRetry("kv.get", "bucket", "cache", "key", fmt.Sprint(i)); got != nil {
			n.cluster.t.Fatalf("cache entry %d is still %s", i, got)
		}
	}
	if got := n.callWithRetry("kv.get", "bucket", "cache", "key", "state"); got == nil {
		n.cluster.t.Error("state was dropped with the cache")
	}
}
