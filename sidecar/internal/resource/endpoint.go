package resource

import (
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
)

// Endpoint is an address on which the daemon listens.
type Endpoint struct {
	Setting string
	Address config.Addr
	Perms   server.SocketPermissions // applies only to Unix sockets
}

// GossipSetting names the only endpoint that uses both TCP and UDP.
const GossipSetting = "cluster.bind"

const peerSetting = "cluster.peer_bind"

// IsInheritable reports whether the daemon would use a socket from systemd for e.
func (e Endpoint) IsInheritable() bool { return e.Setting != GossipSetting && e.Setting != peerSetting }

// ListEndpoints returns all addresses that cfg sets.
func ListEndpoints(cfg config.Config) []Endpoint {
	tenantSocket := func(setting, tenant, path string) Endpoint {
		return Endpoint{Setting: setting, Address: config.Addr{Network: "unix", Address: path}, Perms: SocketPermissions(cfg, tenant)}
	}
	all := []Endpoint{tenantSocket("socket", config.DefaultTenant, cfg.Socket)}
	for _, t := range cfg.Tenants {
		all = append(all, tenantSocket("tenants."+t.Name+".socket", t.Name, t.Socket))
	}
	all = append(all, Endpoint{Setting: "admin", Address: cfg.Admin, Perms: server.SocketPermissions{Mode: AdminSocketMode}})
	for _, e := range cfg.RedisEndpoints() {
		all = append(all, Endpoint{Setting: e.Setting, Address: e.Address, Perms: SocketPermissions(cfg, e.Tenant)})
	}
	all = append(all,
		Endpoint{Setting: GossipSetting, Address: cfg.Cluster.Bind},
		Endpoint{Setting: peerSetting, Address: cfg.Cluster.PeerBind})
	return slices.DeleteFunc(all, func(e Endpoint) bool { return e.Address.Address == "" })
}

// SocketPermissions returns the mode and ownership of a tenant's Unix sockets.
func SocketPermissions(cfg config.Config, tenant string) server.SocketPermissions {
	if tenant == config.DefaultTenant {
		return server.SocketPermissions{Mode: cfg.SocketMode, Group: cfg.SocketGroup}
	}
	t := cfg.Tenant(tenant)
	return server.SocketPermissions{Mode: t.Mode, Owner: t.Owner, Group: t.Group}
}

// AdminSocketMode is owner-only because the admin endpoint exposes all tenants.
const AdminSocketMode = 0o600

// FirstInheritedDescriptor is SD_LISTEN_FDS_START.
const FirstInheritedDescriptor = 3

// UnusedListenerAdvice is the fix for a socket from systemd that matches no endpoint.
const UnusedListenerAdvice = "set socket, admin, resp or a tenant's socket to the value of ListenStream=, or disable the socket unit"
