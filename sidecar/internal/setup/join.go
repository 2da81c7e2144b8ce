package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/app"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/setup/marker"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// JoinOptions configures Join.
type JoinOptions struct {
	Options
	In      io.Reader // has the token
	Role    string
	Address string // of a server; empty selects the default
	Name    string // likewise
	Discard bool   // go on although the daemon has state
}

// joiner is a host during Join.
type joiner struct {
	*host
	options JoinOptions
	claim   *nameClaim // nil unless this run has one
}

// Join makes this host a node of an existing cluster. An agent may become a server.
func Join(ctx context.Context, options JoinOptions) error {
	return changeHost(ctx, options.Options, func(h *host) error {
		j := &joiner{host: h, options: options}
		switch role := h.cfg.Cluster.Role; {
		case h.marker.Stage == marker.Initializing:
			return fmt.Errorf(`this host has begun a cluster of its own; run "coatcheck cluster init %s" again`, h.cfg.Cluster.Bind)
		case role == options.Role:
			return j.resume(ctx)
		case role == config.RoleServer:
			return errors.New("this host is a server of a cluster already, and does all that an agent does; pass --server to check on it")
		}
		return j.begin(ctx)
	})
}

func (j *joiner) begin(ctx context.Context) error {
	if err := j.checkHost(); err != nil {
		return err
	}
	t, err := j.obtainToken(ctx)
	if err != nil {
		return err
	}
	defer j.releaseName(ctx, t)
	c, err := j.checkCluster(ctx, t)
	if ctx.Err() != nil {
		err = errInterrupted
	}
	if err != nil {
		return fmt.Errorf("%w\n\nNothing was changed", err)
	}
	if err := j.writeFiles(c); err != nil {
		return j.revertAfter(ctx, err)
	}
	if err := j.load(); err != nil {
		return err
	}
	if err := j.startNode(ctx); err != nil {
		err = j.revertAfter(ctx, err)
		if ctx.Err() == nil && !errors.Is(err, errHasState) {
			j.Out = io.Discard
			_, cause := j.checkCluster(ctx, t) // a port may have been closed meanwhile
			err = errors.Join(err, cause)
		}
		return err
	}
	return j.complete(ctx)
}

// resume continues an interrupted run, and otherwise only reports.
func (j *joiner) resume(ctx context.Context) error {
	if err := j.checkTokenIsOwn(ctx); err != nil {
		return err
	}
	switch j.marker.Stage {
	case marker.Joining:
		j.printf("Continuing the interrupted setup.")
		j.marker.Discard = j.marker.Discard || j.options.Discard
		j.marker.Kept = journal.StateCount{}
		if err := j.advance(marker.Joining); err != nil {
			return err
		}
		if err := j.startNode(ctx); err != nil {
			return j.revertAfter(ctx, err)
		}
	case marker.Connecting: // it may have served from the cluster since, so its old data must not return
		if err := j.awaitReady(); err != nil {
			return fmt.Errorf("this host has the cluster's settings, but: %w\nSee %s, and run this command again", err, j.service().log)
		}
	}
	return j.complete(ctx)
}

// startNode returns once the daemon serves from the cluster.
func (j *joiner) startNode(ctx context.Context) error {
	if err := j.restartAsNode(ctx); err != nil {
		return err
	}
	if err := j.awaitReady(); err != nil || j.options.Role == config.RoleAgent {
		return err
	}
	return j.checkOwnsName(context.WithoutCancel(ctx))
}

// complete follows the start of the node.
func (j *joiner) complete(ctx context.Context) (err error) {
	if j.marker, err = marker.Read(j.cfg.Data); err != nil {
		return err
	}
	if j.marker.Stage == marker.Connecting {
		j.reportOldData()
		next := j.finish
		if j.options.Role == config.RoleServer {
			next = func() error { return j.advance(marker.Adding) }
		}
		if err := next(); err != nil {
			return err
		}
	}
	if j.options.Role == config.RoleServer {
		return j.takePlace(ctx)
	}
	j.printf("This host is an agent of the cluster.")
	return nil
}

func (j *joiner) reportOldData() {
	dir := filepath.Join(j.cfg.Data, j.marker.Aside)
	if os.Remove(dir) == nil { // it was empty
		return
	}
	count, err := j.countState(dir)
	switch {
	case err != nil:
		j.printf("The old data is in %s, and could not be counted: %v", dir, err)
	case count.IsZero():
		j.printf("The old journal had no sessions, locks or other state. It is in %s.", dir)
	default:
		j.printf("The old data is in %s (%s). Delete it when you no longer need it.", dir, count)
	}
}

func (j *joiner) countState(dir string) (journal.StateCount, error) {
	keys, err := j.loadKeys()
	if err != nil || !exists(dir) {
		return journal.StateCount{}, err
	}
	return journal.CountState(dir, keys)
}

var errHasState = errors.New("this host has data that the cluster will not take over")

func (h *host) refuseToAbandon(count journal.StateCount) error {
	return fmt.Errorf("%w (%s). Its users would be logged out. To keep it, run \"coatcheck cluster init\" here, and join the other hosts. "+
		"To go on without it, pass --discard, which moves it to a subdirectory of %s", errHasState, count, h.cfg.Data)
}

// checkHost runs the checks that need no token.
func (j *joiner) checkHost() error {
	if err := errors.Join(j.checkNeverClustered(), j.checkRedisEndpoint()); err != nil {
		return err
	}
	if report, err := j.fetchStatus("details", true); err == nil {
		if err := j.checkRunsWithSettings(report); err != nil {
			return err
		}
	}
	if j.options.Discard {
		return nil
	}
	count, err := j.countState(j.cfg.Data)
	switch {
	case err != nil:
		return fmt.Errorf("count this host's sessions (--discard goes on without them): %w", err)
	case !count.IsZero():
		return j.refuseToAbandon(count)
	}
	return nil
}

func (j *joiner) obtainToken(ctx context.Context) (token, error) {
	if j.cfg.Cluster.Enabled() {
		if err := j.checkTokenIsOwn(ctx); err != nil {
			return token{}, err
		}
		return j.currentToken()
	}
	t, err := readToken(ctx, j.options.In, j.Out)
	if err != nil || !exists(j.secretFile()) {
		return t, err
	}
	return t, checkSharesSecret(t, j.secretFile(), "If it has left that one, delete the file")
}

// checkTokenIsOwn keeps a script from believing that a node has moved to another cluster. A node needs no
// token, so this does not prompt.
func (j *joiner) checkTokenIsOwn(ctx context.Context) error {
	if _, isTerminal := terminalOf(j.options.In); isTerminal {
		return nil
	}
	t, err := readToken(ctx, j.options.In, j.Out)
	switch {
	case errors.Is(err, errEmptyToken):
		return nil
	case err != nil:
		return err
	}
	remedy := fmt.Sprintf("stop the daemon, empty %s, and delete that file and the [cluster] table. Then start the daemon, and run this command again", j.cfg.Data)
	if j.cfg.Cluster.Role == config.RoleServer {
		remedy = `run "coatcheck cluster remove" for it, ` + remedy
	}
	return checkSharesSecret(t, j.cfg.Cluster.SecretFile, "To move it, "+remedy)
}

func checkSharesSecret(t token, path, remedy string) error {
	secrets, err := readSecrets(path)
	if err != nil || slices.ContainsFunc(t.Secrets, func(s string) bool { return slices.Contains(secrets, s) }) {
		return err
	}
	return fmt.Errorf("%s has another secret than the token, so this host may belong to another cluster. %s", path, remedy)
}

// checkCluster runs all checks that need the cluster, and returns what to write.
func (j *joiner) checkCluster(ctx context.Context, t token) (c conversion, err error) {
	if err := j.checkCertificates(t); err != nil {
		return c, err
	}
	v, err := j.visit(ctx, t)
	if err != nil {
		return c, err
	}
	defer v.close()
	if err := v.checkVersions(j.Version); err != nil {
		return c, err
	}
	running := v.runningServers()
	reference := running[max(0, slices.IndexFunc(running, v.isMember))]
	problems := errors.Join(v.checkPeerPorts(ctx), j.checkSettings(j.options.Role, reference, v.profiles[reference]))
	if j.options.Role == config.RoleServer {
		c, err = j.planServer(ctx, t, v)
	} else {
		c, err = j.plan(j.document, config.RoleAgent, t, []setting{{"servers", v.listAddresses()}})
	}
	for _, name := range v.members() {
		if v.profiles[name] == nil {
			j.printf("%s is down, so its ports were not tested.", name)
		}
	}
	c.marker.Stage = marker.Joining
	c.marker.Discard = j.options.Discard
	c.marker.Aside = time.Now().UTC().Format("before-join-20060102T150405.000Z")
	return c, errors.Join(problems, err)
}

func (v *visitor) listAddresses() (addresses []string) {
	for _, server := range v.view.Servers {
		if address := v.view.Addresses[server.Name]; address != "" {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

func (j *joiner) planServer(ctx context.Context, t token, v *visitor) (c conversion, err error) {
	name, err := j.serverName(j.options.Name)
	if err != nil {
		return c, err
	}
	if j.cfg.Cluster.TLSCert != "" && j.options.Name == "" {
		name = v.peers.Self().Name
	}
	address, err := addressTowards(v.entry)
	if j.options.Address != "" {
		address, err = parseAddress(j.options.Address)
	}
	if err != nil {
		return c, err
	}
	j.printf("Checking this host as server %s, at %s (--name, --address).", name, address.Addr())
	limit, err := j.memoryLimit()
	if err != nil {
		return c, err
	}
	nameErr := j.claimName(ctx, v, nameClaim{name, address})
	if err := errors.Join(nameErr, j.checkMemory(limit, v), v.checkServerPorts(ctx, address)); err != nil {
		return c, err
	}
	document := j.document.Unset("cluster", "servers")
	var seeds []string
	for _, server := range v.runningServers() {
		seeds = append(seeds, v.profiles[server].Gossip)
	}
	if j.cfg.Journal.KeyFile == "" && v.anyServer(func(p *survey.Profile) bool { return p.IsEncrypted }) {
		document = document.Set("journal", "key_file", j.besideConfig("journal.keys"))
	}
	c, err = j.plan(document, config.RoleServer, t, append(serverSettings(name, address), setting{"join", seeds}))
	c.marker.JoinedAt = v.view.Version
	return c, err
}

func (v *visitor) anyServer(matches func(*survey.Profile) bool) bool {
	return slices.ContainsFunc(v.runningServers(), func(name string) bool { return matches(v.profiles[name]) })
}

// memoryLimit prefers the daemon's automatic limit, which depends on its cgroup.
func (j *joiner) memoryLimit() (int64, error) {
	if j.cfg.Memory.Limit != config.Auto {
		return int64(j.cfg.Memory.Limit), nil
	}
	if report, err := j.fetchStatus(); err == nil && report.Cluster == nil && report.Contents != nil {
		return report.MemoryLimit, nil
	}
	limit, err := app.AutoMemoryLimit(j.cfg, slog.New(slog.DiscardHandler))
	return int64(limit), err
}
