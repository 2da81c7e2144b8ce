package cluster

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// startValkey starts a primary and two replicas that sync every write.
func (bed testbed) startValkey(b *testing.B) benchTarget {
	b.Helper()
	target := benchTarget{name: "Valkey, WAITAOF"}
	subnet := harness.ReserveSubnet(b)
	primary := bed.startLink(b, subnet+".1:6379")
	host, port, err := net.SplitHostPort(primary)
	harness.Must(b, err)
	for i := range 3 {
		args := []string{
			"--bind", fmt.Sprint(subnet, ".", i+1), "--save", "", "--repl-diskless-sync-delay", "0",
			"--appendonly", "yes", "--appendfsync", "always",
			"--auto-aof-rewrite-percentage", "0", // a rewrite would run during the next target's round
		}
		if i > 0 {
			args = append(args, "--replicaof", host, port)
		}
		server := bed.startQuorumServer(b, "valkey-server", "--dir", args...)
		server.AwaitOutput(b, "Ready to accept connections")
		target.pids = append(target.pids, server.PID())
	}
	dial := func() *redis.Client {
		client := redis.NewClient(&redis.Options{Addr: primary, Protocol: 2, PoolSize: 1, MaxRetries: -1, ReadTimeout: waitTimeout})
		b.Cleanup(func() { client.Close() })
		return client
	}
	admin := dial()
	harness.Eventually(b, waitTimeout, "both replicas are online", func() (bool, string) {
		info := admin.Info(b.Context(), "replication").String()
		return strings.Count(info, "state=online") == 2, info
	})
	harness.Must(b, valkeyWriteScript.Load(b.Context(), admin).Err())
	target.clients = newCycleClients(b, func() quorumConn { return valkeyConn{client: dial()} })
	return target
}

var valkeyWriteScript = redis.NewScript(`
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[2], ARGV[2], 'EX', 1440)
return redis.call('DEL', KEYS[1])`)

// valkeyConn is a quorumConn that sends one pipeline per step.
type valkeyConn struct{ client *redis.Client }

func (c valkeyConn) lockAndRead(id, token string) (string, error) {
	ctx := context.Background()
	pipeline := c.client.Pipeline()
	locked := pipeline.SetNX(ctx, "lock/"+id, token, waitTimeout)
	values := pipeline.MGet(ctx, id) // unlike Get, it does not report a miss as an error
	if err := commitPipeline(ctx, pipeline); err != nil {
		return "", err
	}
	if !locked.Val() {
		return "", errLockConflict
	}
	data, _ := values.Val()[0].(string)
	return data, nil
}

func (c valkeyConn) writeAndUnlock(id, token, data string) error {
	ctx := context.Background()
	pipeline := c.client.Pipeline()
	unlocked := valkeyWriteScript.EvalSha(ctx, pipeline, []string{"lock/" + id, id}, token, data)
	if err := commitPipeline(ctx, pipeline); err != nil {
		return err
	}
	if unlocked.Val() != int64(1) {
		return errLockConflict
	}
	return nil
}

// commitPipeline executes a pipeline, and waits until the primary and a replica have synced it.
// Without a timeout, WAITAOF cannot return any earlier.
func commitPipeline(ctx context.Context, pipeline redis.Pipeliner) error {
	const noTimeout = 0
	pipeline.Do(ctx, "WAIT", 1, noTimeout) // WAITAOF alone takes up to a second
	pipeline.Do(ctx, "WAITAOF", 1, 1, noTimeout)
	_, err := pipeline.Exec(ctx)
	return err
}
