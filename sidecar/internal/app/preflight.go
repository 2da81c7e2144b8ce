package app

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks/liveness"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/admin"
)

// preflight holds the state of Preflight. Its App is never started.
type preflight struct {
	*App
	running *predecessor
}

// Preflight returns the reasons why Start would fail once the daemon with the given PID has
// stopped; 0 means that none is running. It does not disturb that daemon. The result is valid only
// for this process's user, capabilities and mounts.
//
// Every step of Start that can fail because of its environment needs a counterpart here.
func Preflight(cfg config.Config, runningPID int, log *slog.Logger) error {
	running, err := inspectPredecessor(runningPID)
	if err != nil {
		return fmt.Errorf("inspect the running daemon: %w", err)
	}
	p := preflight{&App{cfg: cfg, log: log, livenessFiles: make(map[string]*liveness.File)}, running}
	return errors.Join(p.resolveMemoryLimit(), p.startTenants(), p.checkAdminToken(), p.checkRedisPasswords(), p.checkData(), p.checkCluster(), p.checkEndpoints())
}

func (p preflight) checkAdminToken() error {
	if p.cfg.Admin.IsZero() {
		return nil
	}
	if _, err := admin.ReadToken(p.cfg.AdminTokenFile); err != nil {
		return fmt.Errorf("admin_token_file: %w", err)
	}
	return nil
}

func (p preflight) checkRedisPasswords() error {
	for _, e := range p.cfg.RedisEndpoints() {
		if _, err := readRedisPassword(e); err != nil {
			return err
		}
	}
	return nil
}

func (p preflight) checkData() error {
	if !p.locksSurviveRestart() {
		return nil
	}
	if err := p.checkLivenessFiles(); err != nil {
		return err
	}
	if p.cfg.Cluster.IsAgent() {
		return nil
	}
	keys, err := p.loadKeys()
	if err != nil {
		return err
	}
	err = journal.CheckUnlocked(p.cfg.Data, p.running.hasOpen)
	if err == nil {
		err = journal.Preflight(p.cfg.Data, keys, p.cfg.Cluster.Enabled())
	}
	if _, corrupt := errors.AsType[*journal.CorruptionError](err); corrupt {
		err = fmt.Errorf("%w; if the daemon is still running, first save its data with: coatcheck backup FILE", err)
	}
	if err != nil {
		return fmt.Errorf("data directory %s: %w", p.cfg.Data, err)
	}
	return nil
}

// checkLivenessFiles also creates and checks the data directory.
func (p preflight) checkLivenessFiles() error {
	names := []string{config.DefaultTenant}
	for _, t := range p.cfg.Tenants {
		if t.Socket != "" {
			names = append(names, t.Name)
		}
	}
	for _, name := range names {
		f, err := p.openLivenessFile(name)
		if err != nil {
			return err
		}
		f.Close()
	}
	return nil
}

func (p preflight) checkCluster() error {
	if !p.cfg.Cluster.Enabled() {
		return nil
	}
	cfg := p.transportConfig()
	if p.cfg.Cluster.IsServer() {
		if err := checkWritable(cfg.Dir); err != nil {
			return fmt.Errorf("cluster directory: %w", err)
		}
	}
	return transport.Preflight(cfg)
}

// checkWritable writes a file as the shutdown marker does, which fails on a full disk. A missing
// directory is not created, because it would mark standalone data as a cluster's.
func checkWritable(dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		dir = filepath.Dir(dir)
	}
	probe := filepath.Join(dir, "preflight")
	if err := fsutil.WriteFile(probe, []byte("\n")); err != nil {
		return err
	}
	return os.Remove(probe)
}

// endpoint is an address that a setting makes the daemon listen on.
type endpoint struct {
	listener
	setting string
	perms   server.SocketPermissions // of a Unix socket
}

func (p preflight) listEndpoints() (all []endpoint) {
	add := func(setting, network, address string, perms server.SocketPermissions) {
		if address != "" {
			all = append(all, endpoint{listener{network: network, address: address}, setting, perms})
		}
	}
	cfg := p.cfg
	add("socket", "unix", cfg.Socket, p.socketPermissions())
	for _, t := range cfg.Tenants {
		add("tenants."+t.Name+".socket", "unix", t.Socket, server.SocketPermissions{Mode: t.Mode, Owner: t.Owner, Group: t.Group})
	}
	add("admin", cfg.Admin.Network, cfg.Admin.Address, server.SocketPermissions{Mode: adminSocketMode})
	add("resp", cfg.RESP.Network, cfg.RESP.Address, p.socketPermissions())
	if cfg.Cluster.IsServer() {
		add("cluster.bind", "tcp", cfg.Cluster.Bind.Address, server.SocketPermissions{})
		add("cluster.bind", "udp", cfg.Cluster.Bind.Address, server.SocketPermissions{})
		add("cluster.peer_bind", "tcp", cfg.Cluster.PeerBind.Address, server.SocketPermissions{})
	}
	return all
}

func (p preflight) checkEndpoints() error {
	var errs []error
	var checked []endpoint
	inherited := make(inheritedListeners)
	for _, l := range p.running.listeners {
		if l.holder == heldBySystemd {
			inherited[l.address] = nil
		}
	}
	for _, e := range p.listEndpoints() {
		_, isInherited := inherited[e.address]
		delete(inherited, e.address)
		err := e.resolve()
		if err == nil {
			err = e.checkDistinctFrom(checked)
			checked = append(checked, e)
		}
		if err == nil && !isInherited {
			err = p.checkBindable(e)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", e.setting, err))
		}
	}
	p.inherited = inherited
	return errors.Join(append(errs, p.rejectUnusedListeners())...)
}

// resolve replaces a host:port with the ip:port that listening would bind.
func (e *endpoint) resolve() error {
	if e.network == "unix" {
		return nil
	}
	resolved, err := net.ResolveTCPAddr("tcp", e.address)
	if err != nil {
		return err
	}
	ip := resolved.AddrPort().Addr().Unmap()
	if !ip.IsValid() {
		ip = netip.IPv6Unspecified()
	}
	e.address = netip.AddrPortFrom(ip, uint16(resolved.Port)).String()
	return nil
}

func (e *endpoint) checkDistinctFrom(others []endpoint) error {
	for _, other := range others {
		if other.conflictsWith(e.network, e.address) {
			return fmt.Errorf("%s is also used by %s; choose another address", e.address, other.setting)
		}
	}
	return nil
}

func (p preflight) checkBindable(e endpoint) error {
	conflicts := p.running.findConflicts(e.network, e.address)
	willBeFree := len(conflicts) > 0 &&
		!slices.ContainsFunc(conflicts, func(l listener) bool { return l.holder != heldByPredecessor })
	if e.network == "unix" {
		if !willBeFree {
			if err := server.CheckSocketPath(e.address); err != nil {
				return err
			}
		}
		return server.ProbeUnix(e.address, e.perms)
	}
	// The kernel reports a foreign address or a privileged port before a conflict.
	err := probePort(e.network, e.address)
	if willBeFree && errors.Is(err, syscall.EADDRINUSE) {
		return nil
	}
	return err
}

func probePort(network, address string) error {
	if network == "udp" {
		conn, err := net.ListenPacket(network, address)
		if err != nil {
			return err
		}
		return conn.Close()
	}
	l, err := net.Listen(network, address)
	if err != nil {
		return err
	}
	return l.Close()
}
