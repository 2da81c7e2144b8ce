package setup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/transport"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// visitor is an agent inside the command, through which it inspects and changes the cluster.
type visitor struct {
	*cluster.Node
	peers *transport.Cluster
	stop  func()
	entry string // the peer address of a server that has accepted it

	view     cluster.Status
	profiles map[string]*survey.Profile // of the running servers, by name; nil for one of release 0.2
}

// visit connects to the cluster of a token. The caller must close the result.
func (h *host) visit(ctx context.Context, t token) (*visitor, error) {
	cfg := h.cfg
	cfg.Data = ""
	cfg.Cluster.Role = config.RoleAgent
	cfg.Cluster.ClusterID = t.ClusterID
	cfg.Cluster.Servers = t.Servers
	cfg.Cluster.SecretFile = "the token"
	log := slog.New(slog.DiscardHandler)
	peerConfig := resource.TransportConfig(cfg, log)
	peerConfig.Version = h.Version
	peerConfig.IsTemporary = true
	peerConfig.ReadSecret = func(path string) ([]byte, error) {
		if path == cfg.Cluster.SecretFile {
			return t.secretFileText(), nil
		}
		return fsutil.ReadSecretAsOperator(path)
	}
	peers, err := transport.Start(peerConfig)
	if err != nil {
		return nil, err
	}
	v := &visitor{peers: peers, Node: cluster.NewNode(peers, nil, cluster.Host{
		Wake:       func(command.Keyspace, bool, string) {},
		Contention: func(contention.Query) contention.Sample { return contention.Sample{} },
		Survey:     func(survey.Query) survey.Response { return survey.Response{} },
	}, log)}
	v.stop = v.Start()
	if err := v.connect(ctx, t.Servers); err != nil {
		v.close()
		return nil, err
	}
	return v, nil
}

func (v *visitor) close() {
	v.stop()
	v.peers.Close()
}

// connectTimeout covers the exchanges after a server has accepted the secret.
const connectTimeout = 10 * time.Second

// connect needs only one of the addresses, because a token outlives servers.
func (v *visitor) connect(ctx context.Context, addresses []string) error {
	type outcome struct {
		address string
		err     error
	}
	outcomes := make(chan outcome, len(addresses))
	for _, address := range addresses {
		go func() { outcomes <- outcome{address, v.checkServer(ctx, "a server", address)} }()
	}
	var failures error
	for range addresses {
		o := <-outcomes
		if o.err == nil {
			v.entry = o.address
			return poll(ctx, connectTimeout, func() error { return v.refresh(ctx) })
		}
		failures = errors.Join(failures, o.err)
	}
	return failures
}

func (v *visitor) checkServer(ctx context.Context, name, address string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch err := v.peers.CheckServer(ctx, address); {
	case err == nil:
		return nil
	case errors.Is(err, transport.ErrWrongSecret):
		return fmt.Errorf("%s at %s does not accept the token's secret. The token is of another cluster, or older than a rotation; %s", name, address, tokenAdvice)
	case errors.Is(err, transport.ErrHandshake):
		return fmt.Errorf("%s at %s refuses this host: %w", name, address, err)
	default:
		return fmt.Errorf("%w, unless that daemon is down (%w)", closedPort("this host", name, "TCP", address), err)
	}
}

func closedPort(from, to, protocol, address string) error {
	host, port, _ := net.SplitHostPort(address) // the transport has validated it
	return fmt.Errorf("%s cannot reach %s: open %s port %s on %s", from, to, protocol, port, host)
}

// refresh updates the view and the profiles.
func (v *visitor) refresh(ctx context.Context) (err error) {
	if v.view, err = v.Status(ctx); err != nil {
		return err
	}
	if v.view.UUID == "" {
		return errors.New(`the cluster has not been created yet; finish "coatcheck cluster init" on its first host`)
	}
	responses, err := v.survey(ctx, survey.Query{Profile: true})
	if err != nil {
		return err
	}
	v.profiles = make(map[string]*survey.Profile)
	for _, r := range responses {
		if r.Absence == "" {
			v.profiles[r.Node] = r.Profile
		}
	}
	return v.CheckReady()
}

// survey goes through a member, because servers that have just joined may not know of each other.
func (v *visitor) survey(ctx context.Context, q survey.Query) ([]survey.Response, error) {
	var ids []uint64
	for _, name := range v.members() {
		ids = append(ids, membership.ServerID(name))
	}
	if responses := v.SurveyThrough(ctx, q, ids); responses != nil {
		return responses, nil
	}
	// Only a server that forwards is connected, so the port of a member explains it best.
	for _, name := range v.members() {
		if err := v.checkServer(ctx, name, v.view.Addresses[name]); err != nil {
			return nil, err
		}
	}
	return nil, errors.New("no member of the cluster responds; see coatcheck members on one of its nodes")
}

func (v *visitor) members() (names []string) {
	for _, s := range v.view.Servers {
		if s.State == replica.ServerMember {
			names = append(names, s.Name)
		}
	}
	return names
}

func (v *visitor) isMember(name string) bool { return slices.Contains(v.members(), name) }
