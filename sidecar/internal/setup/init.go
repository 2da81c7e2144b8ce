package setup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// InitOptions configures Init.
type InitOptions struct {
	Options
	Address string
	Name    string // empty selects the default
	// Backup writes a backup of the daemon that has the given settings.
	Backup func(cfg config.Config, path string) error
}

// Init turns a standalone daemon into a cluster of one server, which keeps its data.
func Init(ctx context.Context, options InitOptions) error {
	address, err := parseAddress(options.Address)
	if err != nil {
		return err
	}
	return changeHost(ctx, options.Options, func(h *host) error {
		isOwnCluster := h.marker.IsFounder && h.cfg.Cluster.IsServer()
		switch {
		case isOwnCluster && h.cfg.Cluster.Bind.Address != address.gossip():
			return fmt.Errorf("this host has been set up with the address %s; use that one", h.cfg.Cluster.Bind)
		case isOwnCluster && h.marker.Stage == marker.Joined:
			h.printf("This host has created its cluster already. To add another, run: sudo coatcheck cluster token")
			return nil
		case isOwnCluster:
			h.printf("Continuing the interrupted setup.")
		default:
			if err := h.prepareFounder(ctx, address, options); err != nil {
				return err
			}
		}
		if err := h.restartAsNode(ctx); err != nil {
			return h.revertAfter(ctx, err)
		}
		if err := h.bootstrap(); err != nil {
			return fmt.Errorf("the daemon serves no requests until it is bootstrapped: %w\nSee %s, and run this command again", err, h.service().log)
		}
		h.printf(nextSteps, h.cfg.Cluster.Name, address.Addr(), address.Port(), address.Port()+1)
		return nil
	})
}

const nextSteps = `%s is now a cluster of one server, at %s, with all its data. There is no redundancy until two more servers have joined.

Allow TCP and UDP port %d between servers, and TCP port %d from all hosts. Then run:

  here:                      sudo coatcheck cluster token
  on two more hosts:         sudo coatcheck cluster join --server
  on any further web hosts:  sudo coatcheck cluster join`

// prepareFounder checks the host, takes a backup, and writes the settings for the next start.
func (h *host) prepareFounder(ctx context.Context, address serverAddress, options InitOptions) error {
	if err := h.checkCanFound(address); err != nil {
		return err
	}
	name, err := h.serverName(options.Name)
	if err != nil {
		return err
	}
	t := token{ClusterID: h.cfg.Cluster.ClusterID, Secrets: []string{transport.NewSecret()}}
	c, err := h.plan(h.document, config.RoleServer, t, serverSettings(name, address))
	if err != nil {
		return err
	}
	c.document = c.document.Set("cluster", "replicas", 1)
	c.marker.Stage = marker.Initializing
	c.marker.IsFounder = true

	backups := filepath.Clean(h.cfg.Data) + "-backups" // as for the packaged timer
	if err := h.makeDirectory(backups); err != nil {
		return fmt.Errorf("take a backup: %w", err)
	}
	h.printf("Taking a backup. It contains sessions, so delete it once the cluster works.")
	if err := options.Backup(h.cfg, filepath.Join(backups, time.Now().UTC().Format("before-cluster-20060102T150405Z.tar"))); err != nil {
		return fmt.Errorf("take a backup: %w; nothing was changed", err)
	}
	if err := h.writeFiles(c); err != nil {
		return h.revertAfter(ctx, err)
	}
	return h.load()
}

func (h *host) checkCanFound(address serverAddress) error {
	if h.cfg.Cluster.Enabled() {
		return fmt.Errorf(`this host is a cluster %s already; to add a host to its cluster, run "sudo coatcheck cluster token"`, h.cfg.Cluster.Role)
	}
	if exists(h.secretFile()) {
		return fmt.Errorf("this host has a cluster's secret, so it may have been a node. If no such cluster is in use, delete %s", h.secretFile())
	}
	if err := errors.Join(h.checkNeverClustered(), h.checkRedisEndpoint()); err != nil {
		return err
	}
	report, err := h.fetchStatus("details", true)
	if err != nil {
		return fmt.Errorf("the daemon must be running for the backup: %w", err)
	}
	if err := h.checkRunsWithSettings(report); err != nil {
		return err
	}
	l, err := address.listen("")
	if err != nil {
		return err
	}
	return l.Close()
}

// bootstrap cannot be canceled, because the site is down until it has succeeded.
func (h *host) bootstrap() error {
	params := wire.Fields("servers", [][]byte{[]byte(h.cfg.Cluster.Name)})
	if err := poll(context.Background(), maxSilence, func() error { return h.call(wire.ClusterBootstrap, params, new(bool)) }); err != nil {
		return err
	}
	if err := h.awaitReady(); err != nil {
		return err
	}
	// The setting applies only to a bootstrap. The next one follows a restore, when there should be three servers.
	if err := h.writeConfig(h.ConfigFile, h.document.Unset("cluster", "replicas").Text); err != nil {
		return err
	}
	return h.finish()
}

// readyTimeout covers several attempts to connect, and an election.
const readyTimeout = 15 * time.Second

func (h *host) awaitReady() error {
	return poll(context.Background(), readyTimeout, func() error {
		report, err := h.fetchStatus()
		switch {
		case err != nil:
			return err
		case report.Cluster == nil:
			return errNotRestarted
		case !report.Cluster.Ready:
			return fmt.Errorf("the node is not ready: %s", report.Cluster.NotReadyReason)
		}
		return nil
	})
}
