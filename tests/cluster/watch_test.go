package cluster

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

func wantReply(t *testing.T, got, prefix string) {
	t.Helper()
	if !strings.HasPrefix(got, prefix) {
		t.Fatalf("reply = %s, want %s", got, prefix)
	}
}

// awaitWatchedCommit retries as clients do, because leader rebalancing aborts transactions.
func awaitWatchedCommit(t *testing.T, c *harness.Redis, key, value string) {
	t.Helper()
	harness.Eventually(t, waitTimeout, "a watched transaction commits", func() (bool, string) {
		c.Do("WATCH", key)
		reply := c.Transact("SET", key, value)
		return reply == "*[+OK]", reply
	})
}

func TestRedisWatch(t *testing.T) {
	cl := startCluster(t, config{})

	t.Run("modification through another node", func(t *testing.T) {
		for i, n := range cl.nodes {
			c := harness.DialRedis(t, n.Path("resp"))
			other := harness.DialRedis(t, cl.nodes[(i+1)%len(cl.nodes)].Path("resp"))
			for _, modification := range []string{"SET k 1", "EXPIRE k 1000", "DEL k", "FLUSHDB"} {
				awaitWatchedCommit(t, c, "k", "1")
				wantReply(t, c.DoString("WATCH", "k"), "+OK")
				other.Do(strings.Fields(modification)...)
				wantReply(t, c.Transact("SET", "k", "2"), "*null")
			}
			wantReply(t, c.DoString("WATCH", "k"), "+OK")
			wantReply(t, other.DoString("HSET", "k", "f", "1"), ":1")
			wantReply(t, other.DoString("DEL", "k"), ":1")
			wantReply(t, c.Transact("SET", "k", "2"), "*null")
			wantReply(t, c.DoString("EXISTS", "k"), ":0")
		}
	})

	t.Run("keys of several groups", func(t *testing.T) {
		c := harness.DialRedis(t, cl.nodes[0].Path("resp"))
		wantReply(t, c.DoString("WATCH", "a", "b", "c", "d"), "+OK")
		wantReply(t, c.DoString("MULTI"), "+OK")
		wantReply(t, c.DoString("SET", "a", "1"), "-CROSSSLOT")
		wantReply(t, c.DoString("EXEC"), "-EXECABORT")
		wantReply(t, c.DoString("EXISTS", "a"), ":0")
	})

	// After a read timeout, phpredis would reconnect to database 0. FLUSHDB has no keys, so it fails only at EXEC.
	t.Run("phpredis receives the error of a transaction", func(t *testing.T) {
		harness.RequirePHP(t)
		const script = `$redis = new Redis();
			$redis->connect($argv[1]);
			$redis->select(2);
			$redis->set('k', 'kept');
			try {
				$redis->multi()->set('a', 1)->get('a')->flushDB()->hGetAll('a')->exec();
			} catch (RedisException $e) {
				echo strtok($e->getMessage(), ' '), ' ', $redis->get('k');
			}`
		output, err := exec.Command("php", "-r", script, cl.nodes[0].Path("resp")).CombinedOutput()
		if err != nil || string(output) != "CROSSSLOT kept" {
			t.Errorf("got %q, %v; want the error, and then the value in database 2", output, err)
		}
	})

	t.Run("Predis does not take a failed check-and-set for a success", func(t *testing.T) {
		harness.RequirePHP(t)
		const script = `require 'Predis/autoload.php';
			$redis = new Predis\Client("unix:$argv[1]");
			$redis->watch('a');
			$redis->multi();
			$redis->decr('a');
			$redis->flushdb();
			try {
				echo $redis->exec() ? 'sold' : 'conflict';
			} catch (Predis\Response\ServerException $e) {
				echo $e->getErrorType();
			}`
		output, err := exec.Command("php", "-d", "display_errors=stderr", "-r", script, cl.nodes[0].Path("resp")).Output()
		if err != nil || string(output) != "CROSSSLOT" {
			t.Errorf("got %q, %v; want CROSSSLOT", output, err)
		}
	})

	// Laravel ignores the reply to EXEC, and does not discard a transaction after an exception.
	for _, client := range []string{"phpredis", "predis"} {
		t.Run("Laravel does not report a rejected write as stored with "+client, func(t *testing.T) {
			harness.RequirePHP(t)
			const script = `require 'Predis/autoload.php';
				require 'Illuminate/autoload.php';
				$server = $argv[2] === 'predis' ? ['scheme' => 'unix', 'path' => $argv[1]] : ['host' => $argv[1], 'port' => 0];
				$manager = new Illuminate\Redis\RedisManager(null, $argv[2], ['default' => $server]);
				$cache = new Illuminate\Cache\RedisStore($manager);
				$prices = ['a' => 1, 'b' => 2, 'c' => 3, 'd' => 4];
				foreach ([fn () => $cache->putMany($prices, 60), fn () => $cache->put('a', 1, 60)] as $write) {
					try {
						var_dump($write());
					} catch (Exception $e) {
						echo strtok($e->getMessage(), ' '), ' ';
					}
				}
				$cache->connection()->discard();
				var_export($cache->get('a'));`
			output, err := exec.Command("php", "-d", "display_errors=stderr", "-r", script, cl.nodes[0].Path("resp"), client).Output()
			if err != nil || string(output) != "CROSSSLOT CROSSSLOT NULL" {
				t.Errorf("got %q, %v; want two errors and no value", output, err)
			}
		})
	}

	t.Run("Drupal lock", func(t *testing.T) {
		var sockets []string
		for _, n := range cl.nodes {
			sockets = append(sockets, n.Path("resp"))
		}
		harness.CheckDrupalLock(t, sockets...)
	})

	t.Run("leader change", func(t *testing.T) {
		// With many keys, the killed node leads some of them wherever leadership has moved.
		other := harness.DialRedis(t, cl.nodes[1].Path("resp"))
		watchers := make(map[string]*harness.Redis)
		for i := range 2 * numGroups {
			key := fmt.Sprint("failover", i)
			watchers[key] = harness.DialRedis(t, cl.nodes[0].Path("resp"))
			wantReply(t, watchers[key].DoString("WATCH", key), "+OK")
			wantReply(t, other.DoString("SETNX", key, "1"), ":1")
			wantReply(t, other.DoString("DEL", key), ":1")
		}
		cl.nodes[2].Kill()
		cl.awaitBalanced(waitTimeout, cl.nodes[:2]...)
		for key, c := range watchers {
			wantReply(t, other.DoString("WATCH", key), "+OK") // must not revive the older watch
			wantReply(t, c.Transact("SET", key, "stale"), "*null")
			wantReply(t, c.DoString("EXISTS", key), ":0")
			awaitWatchedCommit(t, c, key, "1")
		}
	})
}
