package app

import (
	"fmt"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
	"github.com/coatcheck/coatcheck/sidecar/internal/server/redis"
)

// startRedis starts the tenants' Redis endpoints. It must follow loadJournal, so that clients never
// see a partially loaded store.
func (a *App) startRedis() error {
	endpoints := a.cfg.RedisEndpoints()
	if len(endpoints) == 0 {
		return nil
	}
	var servers []*redis.Server
	a.onStop("resp", func() error {
		var closed sync.WaitGroup
		for _, s := range servers {
			closed.Go(s.Close)
		}
		closed.Wait()
		return nil
	})
	connections := redis.NewConnectionLimit(a.cfg.Limits.Connections)
	metrics := redis.NewMetrics(a.registry)
	for _, e := range endpoints {
		password, err := readRedisPassword(e)
		if err != nil {
			return err
		}
		perms := a.socketPermissions()
		if t := a.cfg.Tenant(e.Tenant); t.Name != config.DefaultTenant {
			perms = server.SocketPermissions{Mode: t.Mode, Owner: t.Owner, Group: t.Group}
		}
		listener, err := a.listen(e.Setting, e.Address, perms)
		if err != nil {
			return err
		}
		s := redis.New(redis.Config{
			Address:      e.Address.String(),
			Tenant:       a.tenants.MustGet(e.Tenant),
			Password:     password,
			Connections:  connections,
			MaxArguments: a.cfg.Redis.MaxArguments,
			MaxCommand:   int(a.cfg.Limits.MaxFrame),
			MaxReply:     int(a.cfg.Redis.MaxReply),
			IdleTimeout:  a.cfg.Redis.IdleTimeout,
			Timeout:      a.cfg.Limits.MessageTimeout,
			Batching:     a.cfg.Cluster.Enabled(),
			Version:      a.version,
			Log:          a.log,
			Metrics:      metrics,
		}, listener, a.locker)
		servers = append(servers, s)
		a.runComponent(e.Setting, s.Serve)
	}
	a.registry.MustRegister(collector(func(emit emitFunc) {
		open := 0
		for _, s := range servers {
			open += s.Connections()
		}
		emit("coatcheck_resp_connections", "Open Redis protocol connections.", int64(open))
		emit("coatcheck_resp_connections_limit", "Maximum number of Redis protocol connections (limits.connections).", int64(a.cfg.Limits.Connections))
	}))
	return nil
}

func readRedisPassword(e config.RedisEndpoint) (*redis.Password, error) {
	password, err := redis.ReadPassword(e.PasswordFile)
	if err != nil {
		return nil, fmt.Errorf("%s_password_file: %w", e.Setting, err)
	}
	return password, nil
}
