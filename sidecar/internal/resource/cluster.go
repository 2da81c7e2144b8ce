package resource

import (
	"log/slog"
	"path/filepath"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
)

// ClusterDir is the subdirectory of the data directory that holds cluster state.
const ClusterDir = "cluster"

// tlsModes maps the values of cluster.tls_mode.
var tlsModes = map[string]transport.TLSMode{
	"accept": transport.TLSAccept, "present": transport.TLSPresent, "require": transport.TLSRequire,
}

// TransportConfig returns the settings of a node's transport, without its version.
func TransportConfig(cfg config.Config, log *slog.Logger) transport.Config {
	dir := cfg.Data // not ClusterDir on an agent, because that marks the directory of a server
	if cfg.Cluster.IsServer() {
		dir = filepath.Join(cfg.Data, ClusterDir)
	}
	return transport.Config{
		ID:            cfg.Cluster.ClusterID,
		Name:          cfg.Cluster.Name,
		Dir:           dir,
		Agent:         cfg.Cluster.IsAgent(),
		Servers:       cfg.Cluster.Servers,
		Bind:          cfg.Cluster.Bind.Address,
		Advertise:     cfg.Cluster.Advertise.Address,
		PeerBind:      cfg.Cluster.PeerBind.Address,
		PeerAdvertise: cfg.Cluster.PeerAdvertise.Address,
		Join:          cfg.Cluster.Join,
		SecretFile:    cfg.Cluster.SecretFile,
		TLSCert:       cfg.Cluster.TLSCert,
		TLSKey:        cfg.Cluster.TLSKey,
		TLSCA:         cfg.Cluster.TLSCA,
		TLSMode:       tlsModes[cfg.Cluster.TLSMode],
		MaxFrame:      maxPeerFrame(cfg),
		Log:           log,
	}
}

// MaxEntryBytes returns the size limit of a log entry: the largest client message plus room for the
// overhead of its records.
func MaxEntryBytes(cfg config.Config) int { return int(cfg.Limits.MaxFrame) + 2<<20 }

// maxPeerFrame returns the frame size limit between nodes. It has room for the largest response, and
// for the largest log entry with the evictions that it caused.
func maxPeerFrame(cfg config.Config) int {
	const envelopeBytes = 4 << 20
	return max(3*MaxEntryBytes(cfg), int(cfg.Redis.MaxReply)) + envelopeBytes
}
