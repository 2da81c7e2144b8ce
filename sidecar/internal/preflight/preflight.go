// Package preflight predicts whether a daemon would start with given settings, without disturbing the one that runs.
package preflight

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks/liveness"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
)

// Check verifies the secret files, directories and addresses that cfg names. It leaves no file
// behind and does not disturb a running daemon, so it accepts whatever is merely in use. The result
// is valid only for this process's user and mounts.
func Check(cfg config.Config, log *slog.Logger) error {
	if _, err := resource.ReadMarker(cfg); err != nil {
		return err
	}
	errs := []error{checkCredentials(cfg), checkAddresses(cfg)}
	if cfg.Data != "" {
		keys, err := resource.LoadKeys(cfg)
		if err == nil {
			err = checkData(cfg, keys)
		}
		errs = append(errs, err)
	}
	if cfg.Cluster.Enabled() {
		errs = append(errs, checkCluster(resource.TransportConfig(cfg, log)))
	}
	return errors.Join(errs...)
}

// CheckReload is like Check for a daemon that will replace the one with the given PID. It
// accepts only what that daemon has in use, and creates each Unix socket as a trial. The caller must
// therefore have the daemon's user and capabilities.
func CheckReload(cfg config.Config, pid int, log *slog.Logger) error {
	if err := Check(cfg, log); err != nil {
		return err
	}
	running, err := inspectPredecessor(pid)
	if err != nil {
		return fmt.Errorf("inspect the running daemon (stopping and starting it skips this check): %w", err)
	}
	errs := []error{checkListeners(cfg, running), checkLivenessFiles(cfg)}
	if resource.HasJournal(cfg) && !running.hasOpen(journal.LockPath(cfg.Data)) {
		errs = append(errs, journal.CheckUnlocked(cfg.Data))
	}
	return errors.Join(errs...)
}

func checkListeners(cfg config.Config, running *predecessor) error {
	var errs []error
	unclaimed := slices.Clone(running.inherited)
	inherited := slices.Concat(running.inherited...)
	for _, e := range resource.ListEndpoints(cfg) {
		address := e.Address.Address
		var err error
		switch {
		case e.IsInheritable() && slices.Contains(inherited, address):
			unclaimed = slices.DeleteFunc(unclaimed, func(candidates []string) bool { return slices.Contains(candidates, address) })
		case e.Address.Network == "unix":
			err = server.ProbeUnix(address, e.Perms, running.pid)
		case e.Setting == resource.GossipSetting:
			err = cmp.Or(running.checkPort("tcp", address), running.checkPort("udp", address))
		default:
			err = running.checkPort("tcp", address)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", e.Setting, err))
		}
	}
	if len(unclaimed) > 0 { // the candidates may be forged, so none is named
		errs = append(errs, errors.New("systemd passed a socket whose address no setting has; "+resource.UnusedListenerAdvice))
	}
	return errors.Join(errs...)
}

func checkLivenessFiles(cfg config.Config) error {
	if !resource.LocksSurviveRestart(cfg) {
		return nil
	}
	errs := []error{checkLivenessFile(resource.LivenessPath(cfg, config.DefaultTenant))}
	for _, t := range cfg.Tenants {
		if t.Socket != "" {
			errs = append(errs, checkLivenessFile(resource.LivenessPath(cfg, t.Name)))
		}
	}
	return errors.Join(errs...)
}

func checkLivenessFile(path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		if err := checkWritable(closestExisting(path)); err != nil {
			return fmt.Errorf("create liveness file %s: %w", path, err)
		}
		return nil
	}
	f, err := liveness.Open(path)
	if err != nil {
		return err
	}
	return f.Close()
}

func checkCredentials(cfg config.Config) error {
	var errs []error
	for _, e := range cfg.RedisEndpoints() {
		_, err := resource.ReadRedisPassword(e)
		errs = append(errs, err)
	}
	if !cfg.Admin.IsZero() {
		if _, err := admin.ReadToken(cfg.AdminTokenFile); err != nil {
			errs = append(errs, fmt.Errorf("admin_token_file: %w", err))
		}
	}
	return errors.Join(errs...)
}

func checkData(cfg config.Config, keys *journal.Keys) error {
	_, err := os.Stat(cfg.Data)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = checkWritable(closestExisting(cfg.Data))
	case err == nil:
		err = journal.CheckDir(cfg.Data)
		if err == nil && !cfg.Cluster.IsAgent() {
			err = journal.Preflight(cfg.Data, keys, cfg.Cluster.Enabled())
		}
	}
	if _, corrupt := errors.AsType[*journal.CorruptionError](err); corrupt {
		err = fmt.Errorf("%w; if the daemon is still running, first save its data with: coatcheck backup FILE", err)
	}
	if err != nil {
		return fmt.Errorf("data directory %s: %w", cfg.Data, err)
	}
	return nil
}

// closestExisting returns path, or else its closest ancestor that is not missing. A dangling link
// exists, because it prevents a directory from being created in its place.
func closestExisting(path string) string {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) && path != filepath.Dir(path) {
		return closestExisting(filepath.Dir(path))
	}
	return path
}

func checkWritable(dir string) error {
	if err := unix.Access(dir, unix.W_OK|unix.X_OK); err != nil {
		return &fs.PathError{Op: "write to", Path: dir, Err: err}
	}
	return nil
}

func checkCluster(cfg transport.Config) error {
	if !cfg.Agent {
		// Unlike a standalone daemon, a server cannot start on a full disk: it must persist its
		// votes.
		probe := filepath.Join(closestExisting(cfg.Dir), "preflight")
		err := fsutil.WriteFile(probe, []byte("\n"))
		if err == nil {
			err = os.Remove(probe)
		}
		if err != nil {
			return fmt.Errorf("cluster directory: %w", err)
		}
	}
	return transport.Preflight(cfg)
}

func checkAddresses(cfg config.Config) error {
	type listener struct {
		setting string
		port    *net.TCPAddr // nil for a Unix socket
	}
	var errs []error
	rivals := make(map[string][]listener)
	for _, e := range resource.ListEndpoints(cfg) {
		err := checkAddress(e.Address)
		key, port := conflictKey(e.Address)
		for _, other := range rivals[key] {
			if port == nil || portsConflict(port, other.port) {
				err = fmt.Errorf("%s is also used by %s; choose another address", e.Address, other.setting)
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", e.Setting, err))
			continue
		}
		rivals[key] = append(rivals[key], listener{e.Setting, port})
	}
	return errors.Join(errs...)
}

// conflictKey returns what two addresses have in common if they can conflict: the port, which it also
// resolves, or the entry of a directory, which need not exist.
func conflictKey(address config.Addr) (key string, port *net.TCPAddr) {
	if address.Network == "unix" {
		dir, name := filepath.Split(address.Address)
		var stat syscall.Stat_t
		if syscall.Stat(dir+".", &stat) == nil {
			return fmt.Sprintf("entry %d %d %s", stat.Dev, stat.Ino, name), nil
		}
	} else if port, err := net.ResolveTCPAddr(address.Network, address.Address); err == nil {
		return fmt.Sprint("port ", port.Port), port
	}
	return address.String(), nil // checkAddress reports the error
}

func portsConflict(a, b *net.TCPAddr) bool {
	sharesHost := isWildcard(a.IP) || isWildcard(b.IP) || a.IP.Equal(b.IP)
	return sharesHost && a.Port == b.Port && a.Port != 0
}

func isWildcard(ip net.IP) bool { return ip == nil || ip.IsUnspecified() }

func checkAddress(address config.Addr) error {
	if address.Network == "unix" {
		_, err := server.CheckSocketPath(address.Address)
		return err
	}
	err := probePort(address.Network, address.Address)
	if errors.Is(err, syscall.EADDRINUSE) { // the kernel reports other errors first
		return nil
	}
	return err
}

// probePort binds and releases a TCP or UDP address.
func probePort(network, address string) (err error) {
	var socket io.Closer
	if network == "udp" {
		socket, err = net.ListenPacket(network, address)
	} else {
		socket, err = net.Listen(network, address)
	}
	if err != nil {
		return err
	}
	return socket.Close()
}
