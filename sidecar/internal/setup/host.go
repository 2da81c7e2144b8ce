// Package setup makes a host a node of a cluster, by editing its settings, restarting its daemon, and
// requesting what an operator would. It implements `coatcheck cluster init`, `token` and `join`.
//
// # Guarantees
//
//   - Nothing changes until every check has passed.
//   - No data is deleted, and state is moved aside only with the operator's consent.
//   - Once the daemon has been restarted, a canceled context takes effect only after the node serves.
//   - A command that was killed continues when it is repeated; see package marker.
//
// # Does not guarantee
//
// The firewall is not tested towards a server that is down.
package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/account"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
)

// Options are those that all commands have.
type Options struct {
	ConfigFile string
	Version    string        // of this program
	Out        io.Writer     // for progress; its errors are ignored, because the terminal may be gone
	Wait       time.Duration // for a restart by hand, and for replicas to move
}

// host is the installation that a command works on.
type host struct {
	Options
	document config.Document
	cfg      config.Config
	isSet    func(key string) bool
	marker   marker.Marker
	user     account.Account // of the daemon
}

func loadHost(options Options) (*host, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("only root may use the cluster's secret; run this command with sudo")
	}
	h := &host{Options: options}
	return h, h.load()
}

func (h *host) load() (err error) {
	if h.document, err = config.ReadDocument(h.ConfigFile); err != nil {
		return fmt.Errorf("read configuration: %w; name the daemon's file with --config", err)
	}
	if h.cfg, h.isSet, err = h.document.Load(os.Environ()); err != nil {
		return err
	}
	if h.marker, err = marker.Read(h.cfg.Data); err != nil {
		return err
	}
	h.user, err = ServiceUser(h.ConfigFile, h.cfg)
	return err
}

// changeHost runs a command that may change the host. It first completes the rollback of a run that was
// killed before its settings were in place, or while it restored the previous ones.
func changeHost(ctx context.Context, options Options, run func(*host) error) error {
	h, err := loadHost(options)
	if err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(options.ConfigFile))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("another cluster init or join is running on this host; wait until it ends (lock %s: %w)", dir.Name(), err)
	}
	if err := h.load(); err != nil { // the other command may have just ended
		return err
	}
	if h.cfg.Data == "" {
		return h.refuseWithLines("the daemon has no data directory, so a restart loses its data", config.FormatSetting("data", config.PackagedDataDir))
	}
	isUnapplied := (h.marker.Stage == marker.Initializing || h.marker.Stage == marker.Joining) && h.cfg.Cluster.Role != h.marker.Role()
	if isUnapplied || h.marker.Stage == marker.Reverting {
		if err := h.revert(ctx); err != nil {
			return err
		}
	}
	return run(h)
}

// ServiceUser returns the user of the daemon that has the given settings: the owner of its data
// directory. systemd and OpenRC give the packaged one to the service's user at each start.
func ServiceUser(file string, cfg config.Config) (account.Account, error) {
	dir, userIfMissing := cfg.Data, "0"
	if isPackaged(file) {
		dir, userIfMissing = config.PackagedDataDir, "coatcheck"
	}
	if info, err := os.Stat(dir); err == nil {
		return account.Lookup(strconv.Itoa(fsutil.OwnerOf(info)))
	}
	return account.Lookup(userIfMissing)
}

func isPackaged(file string) bool {
	path, err := filepath.Abs(file)
	return err == nil && path == config.PackagedFile
}

// besideConfig returns the absolute path of a file in the configuration's directory.
func (h *host) besideConfig(name string) string {
	dir, _ := filepath.Abs(filepath.Dir(h.ConfigFile)) // fails only if the file could not have been read
	return filepath.Join(dir, name)
}

func (h *host) secretFile() string { return h.besideConfig("cluster.secret") }

func (h *host) loadKeys() (*journal.Keys, error) {
	if h.cfg.Journal.KeyFile == "" {
		return nil, nil
	}
	return journal.LoadKeysAsOperator(h.cfg.Journal.KeyFile)
}

func (h *host) printf(format string, args ...any) { fmt.Fprintf(h.Out, format+"\n", args...) }

func (h *host) refuseWithLines(reason, lines string) error {
	return fmt.Errorf("%s. Put this in %s, and run the command again:\n\n%s", reason, h.ConfigFile, lines)
}

// checkRedisEndpoint stops before a site's transactions begin to fail.
func (h *host) checkRedisEndpoint() error {
	if len(h.cfg.RedisEndpoints()) == 0 || h.cfg.Cluster.Enabled() || h.isSet("redis.split_transactions") {
		return nil
	}
	return h.refuseWithLines("this daemon has a Redis endpoint, whose MULTI blocks would fail with CROSSSLOT in a cluster. "+
		"With true below, they run in parts, which suits a cache. With false, they are atomic or fail",
		"[redis]\nsplit_transactions = true")
}

// checkNeverClustered refuses a standalone daemon that has the traces of a node.
func (h *host) checkNeverClustered() error {
	if _, err := resource.ReadMarker(h.cfg); err != nil {
		return err
	}
	if path := filepath.Join(h.cfg.Data, resource.ClusterDir); exists(path) {
		return fmt.Errorf("this host has been a server of a cluster (%s exists). Restore its [cluster] settings. To start over instead, "+
			"remove it from that cluster, stop the daemon, and move everything out of %s", path, h.cfg.Data)
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// pollInterval is short because the site is down between a restart and its bootstrap.
const pollInterval = 20 * time.Millisecond

// poll calls attempt until it returns nil. After the timeout, or when ctx is done, it returns the last error.
func poll(ctx context.Context, timeout time.Duration, attempt func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(pollInterval) {
		if err := attempt(); err == nil || ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
	}
}
