package app

import (
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/resource"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
	"github.com/coatcheck/coatcheck/sidecar/internal/session"
)

// startRedis starts the tenants' Redis endpoints. It must follow loadJournal, so that clients never
// see a partially loaded store.
func (f *frontend) startRedis() error {
	endpoints := f.cfg.RedisEndpoints()
	if len(endpoints) == 0 {
		return nil
	}
	var servers []*redis.Server
	f.onStop("resp", func() error {
		var closed sync.WaitGroup
		for _, s := range servers {
			closed.Go(s.Close)
		}
		closed.Wait()
		return nil
	})
	connections := redis.NewConnectionLimit(f.cfg.Limits.Connections)
	var groupOfKey func(key []byte) int
	localStore := f.backend.store
	if f.cfg.Cluster.Enabled() {
		groupOfKey = membership.GroupOfKey
		localStore = nil
	}
	for _, e := range endpoints {
		password, err := resource.ReadRedisPassword(e)
		if err != nil {
			return err
		}
		listener, err := f.listen(e.Setting, e.Address, resource.SocketPermissions(f.cfg, e.Tenant))
		if err != nil {
			return err
		}
		var site *session.Site
		if e.Address.Network == "unix" { // TCP does not tell who the client is
			site = f.siteOf(e.Tenant)
		}
		s := redis.New(redis.Config{
			Address:           e.Address.String(),
			Tenant:            f.backend.tenants.MustGet(e.Tenant),
			Password:          password,
			Site:              site,
			Connections:       connections,
			MaxArguments:      f.cfg.Redis.MaxArguments,
			MaxCommand:        int(f.cfg.Limits.MaxFrame),
			MaxReply:          int(f.cfg.Redis.MaxReply),
			IdleTimeout:       f.cfg.Redis.IdleTimeout,
			Timeout:           f.cfg.Limits.MessageTimeout,
			Batching:          f.cfg.Cluster.Enabled(),
			GroupOfKey:        groupOfKey,
			Store:             localStore,
			SplitTransactions: f.cfg.Redis.SplitTransactions,
			Version:           f.version,
			Eviction:          f.cfg.Memory.Eviction,
			Log:               f.log,
			Metrics:           f.redisMetrics,
		}, listener, f.backend.locker)
		servers = append(servers, s)
		f.runComponent(e.Setting, s.Serve)
	}
	f.registry.MustRegister(collector(func(emit emitFunc) {
		open := 0
		for _, s := range servers {
			open += s.Connections()
		}
		emit("coatcheck_resp_connections", "Open Redis protocol connections.", int64(open))
		emit("coatcheck_resp_connections_limit", "Maximum number of Redis protocol connections (limits.connections).", int64(f.cfg.Limits.Connections))
	}))
	return nil
}
