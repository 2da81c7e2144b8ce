package app

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
)

// Preflight verifies the secret files, directories and addresses that cfg names. It leaves no file
// behind and does not disturb a running daemon, so it accepts whatever is merely in use. The result
// is valid only for this process's user and mounts.
func Preflight(cfg config.Config, log *slog.Logger) error {
	errs := []error{checkCredentials(cfg), checkAddresses(cfg)}
	if cfg.Data != "" {
		keys, err := loadKeys(cfg)
		if err == nil {
			err = checkData(cfg, keys)
		}
		errs = append(errs, err)
	}
	if cfg.Cluster.Enabled() {
		errs = append(errs, checkCluster(transportConfig(cfg, log)))
	}
	return errors.Join(errs...)
}

func checkCredentials(cfg config.Config) error {
	var errs []error
	for _, e := range cfg.RedisEndpoints() {
		_, err := readRedisPassword(e)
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

// closestExisting returns path, or else its closest ancestor that is not missing.
func closestExisting(path string) string {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) && path != filepath.Dir(path) {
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
	var errs []error
	settingByAddress := make(map[config.Addr]string)
	check := func(setting string, address config.Addr) {
		if address.Address == "" {
			return
		}
		err := checkAddress(address)
		for taken, other := range settingByAddress {
			if addressesConflict(address, taken) {
				err = fmt.Errorf("%s is also used by %s; choose another address", address, other)
			}
		}
		settingByAddress[address] = setting
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", setting, err))
		}
	}
	check("socket", config.Addr{Network: "unix", Address: cfg.Socket})
	for _, t := range cfg.Tenants {
		check("tenants."+t.Name+".socket", config.Addr{Network: "unix", Address: t.Socket})
	}
	check("admin", cfg.Admin)
	for _, e := range cfg.RedisEndpoints() {
		check(e.Setting, e.Address)
	}
	check("cluster.bind", cfg.Cluster.Bind)
	check("cluster.peer_bind", cfg.Cluster.PeerBind)
	return errors.Join(errs...)
}

// addressesConflict reports whether a listener on a prevents one on b.
func addressesConflict(a, b config.Addr) bool {
	if a.Network == "unix" || b.Network == "unix" {
		return a == b
	}
	first, firstErr := net.ResolveTCPAddr(a.Network, a.Address)
	second, secondErr := net.ResolveTCPAddr(b.Network, b.Address)
	if firstErr != nil || secondErr != nil {
		return false // checkAddress reports the error
	}
	isWildcard := func(ip net.IP) bool { return ip == nil || ip.IsUnspecified() }
	sharesHost := isWildcard(first.IP) || isWildcard(second.IP) || first.IP.Equal(second.IP)
	return sharesHost && first.Port == second.Port && first.Port != 0
}

func checkAddress(address config.Addr) error {
	if address.Network == "unix" {
		_, err := server.CheckSocketPath(address.Address)
		return err
	}
	l, err := net.Listen(address.Network, address.Address)
	if errors.Is(err, syscall.EADDRINUSE) { // the kernel reports other errors first
		return nil
	}
	if err != nil {
		return err
	}
	return l.Close()
}
