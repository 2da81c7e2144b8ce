package php

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func runProgram(t *testing.T, program string, args ...string) string {
	t.Helper()
	output, err := exec.Command(check.RequireProgram(t, program), args...).CombinedOutput()
	require(t, err == nil, "%s: %v: %s", program, err, output)
	return strings.TrimSpace(string(output))
}

// cloneDisk mounts a block-level copy of a mounted disk, which preserves even the inode numbers.
func cloneDisk(t *testing.T, disk string) string {
	t.Helper()
	device := runProgram(t, "findmnt", "--noheadings", "--output", "SOURCE", disk)
	image := filepath.Join(harness.NewDir(t), "clone.img")
	runProgram(t, "fsfreeze", "--freeze", disk)
	defer runProgram(t, "fsfreeze", "--unfreeze", disk)
	runProgram(t, "dd", "if="+device, "of="+image, "bs=1M", "iflag=direct", "conv=sparse")
	clone := harness.NewDir(t)
	runProgram(t, "mount", "-o", "loop", image, clone)
	t.Cleanup(func() { harness.Must(t, syscall.Unmount(clone, syscall.MNT_DETACH)) })
	return clone
}

// withBootID returns a command prefix under which a program reads the given boot ID.
func withBootID(t *testing.T, id string) []string {
	t.Helper()
	check.RequireRoot(t, "replace the boot ID")
	file := filepath.Join(harness.NewDir(t), "boot_id")
	harness.Must(t, os.WriteFile(file, []byte(id), 0o644))
	const script = `mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`
	return []string{check.RequireProgram(t, "unshare"), "--mount", "sh", "-c", script, file}
}

func dataOn(disk string) string { return fmt.Sprintf("data = '%s/data'\n", disk) }

// All of these agents also have the same host name, and therefore the same node name.
func TestDiskImage_ClonesKeepEachOthersLocks(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	check.Slow(t)
	check.RequireRoot(t, "mount disks")
	for name, tc := range map[string]struct{ isAgentRunning, sharesKernel bool }{
		"image of an installed host":   {},
		"image of a running agent":     {isAgentRunning: true},
		"container on the same kernel": {sharesKernel: true},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := harness.StartCluster(t, "")
			disk := harness.MountDisk(t, 64<<20)
			harness.StartDaemon(t, dataOn(disk)).Stop() // the package starts a standalone daemon
			var clonedDisk string
			if !tc.isAgentRunning {
				clonedDisk = cloneDisk(t, disk)
			}
			original := startAgentSite(t, cluster, longLease, dataOn(disk))
			held := original.holdWithEachClient()
			if tc.isAgentRunning {
				clonedDisk = cloneDisk(t, disk)
			}
			cfg := leaseConfig(longLease, dataOn(clonedDisk))
			cfg.cluster = cluster
			if !tc.sharesKernel {
				cfg.wrapper = withBootID(t, rand.Text())
			}
			clone := startSite(t, cfg)
			cluster.Servers[0].AwaitMetric("coatcheck_cluster_agents", 2)

			// Once the clone has released its own abandoned locks, it has examined the others too.
			checkRestartReleasesEndedHolders(t, clone, original)
			for _, h := range held {
				h.finishUndisturbed(t, clone)
			}
		})
	}
}

func TestDiskImage_ServersKeepEachOthersLocks(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	check.Slow(t)
	check.RequireRoot(t, "mount disks")
	harness.RequirePHP(t)
	image := harness.MountDisk(t, 256<<20)
	harness.StartDaemon(t, dataOn(image)).Stop()
	cfg := leaseConfig(longLease, harness.SocketGroupSetting())
	cluster := harness.StartCluster(t, cfg.daemon)
	reinstall := func(server *harness.Daemon) *site {
		runProgram(t, harness.Binary, "cluster", "safe-to-stop", "--wait", "1m", "--socket", server.Socket())
		server.Env = append(server.Env, "COATCHECK_DATA="+cloneDisk(t, image)+"/data")
		server.Wrapper = withBootID(t, rand.Text())
		server.Restart()
		s := &site{t: t, Daemon: server}
		s.startPool(cfg)
		return s
	}
	first := reinstall(cluster.Servers[0])
	held := first.holdWithEachClient()
	second := reinstall(cluster.Servers[1])
	checkRestartReleasesEndedHolders(t, second, first)
	for _, h := range held {
		h.finishUndisturbed(t, second)
	}
}

// What tells clones apart must not make a new server a stranger to its own clients.
func TestRestart_AsServerAdoptsStandaloneLocks(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	check.Slow(t)
	s := startSite(t, leaseConfig(longLease, dataSetting))
	held := s.holdLocks()
	harness.Must(t, os.WriteFile(s.Path("secret"), []byte(rand.Text()+rand.Text()), 0o600))
	s.Settings += `[cluster]
role = 'server'
name = 'web1'
replicas = 1
secret_file = 'DIR/secret'
bind = '127.0.0.1:0'
advertise = '127.0.0.1:0'
peer_bind = '127.0.0.1:0'
`
	s.Stop()
	s.Launch()
	s.AwaitLog("cluster readiness changed")
	runProgram(t, harness.Binary, "cluster", "bootstrap", "web1", "--wait", "1m", "--socket", s.Socket())
	held.requireBusy(t, s)
	held.kill()
	require(t, held.acquire(t, s) == 1, "the killed request's write was stored")
}

// To an agent, the holders of an earlier boot look like those of a clone with the same device number.
func TestReboot_AgentLeavesLocksToTheirLeases(t *testing.T) {
	harness.SkipAgentRun(t, harness.OwnCluster)
	check.Slow(t)
	cluster := harness.StartCluster(t, "")
	for name, bootIDs := range map[string][2]string{"known boot ID": {"first", "second"}, "hidden boot ID": {}} {
		t.Run(name, func(t *testing.T) {
			cfg := leaseConfig(longLease, dataSetting)
			cfg.cluster = cluster
			cfg.wrapper = withBootID(t, bootIDs[0])
			s := startSite(t, cfg)
			held := s.rebootWithLocks(bootIDs[1])
			held.requireNamedBusy(t, s, time.Second)
			held.requireBusy(t, s)
		})
	}
}

func TestReboot_StandaloneDaemonReleasesLocks(t *testing.T) {
	harness.SkipAgentRun(t, "TestReboot_AgentLeavesLocksToTheirLeases covers agents")
	check.Slow(t)
	s := startSite(t, leaseConfig(longLease, dataSetting))
	held := s.rebootWithLocks(rand.Text())
	require(t, held.acquire(t, s) == 1, "the killed request's write was stored")
}

// rebootWithLocks simulates a crash of the host while requests hold locks.
func (s *site) rebootWithLocks(bootID string) heldLocks {
	s.Wrapper = withBootID(s.t, bootID)
	held := s.holdLocks()
	s.Kill()
	held.kill()
	s.Start()
	return held
}
