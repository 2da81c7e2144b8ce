package redis

import (
	"crypto/sha1"
	"encoding/hex"
	"strings"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// script is a Lua script that stands for one store command.
type script struct {
	ends  bool // releases or extends a lock; see the trait ends
	args  int  // how many it uses, beside one key
	plan  func(c *conn, q *call, key []byte, args [][]byte) failure
	reply func(*conn, *call)
}

// errScript names the commands that can replace an unknown script.
const errScript failure = "ERR this script is not served. Known are compare-and-delete, compare-and-expire and Laravel's add. " +
	"Use DELIFEQ key value, SET with NX or IFEQ, or MULTI instead; for Symfony's lock store, the package coatcheck/symfony"

// knownScripts has the known scripts by their normal form (see normalLua). Lock libraries send
// them: the session handler of phpredis, Laravel, Redlock and its many copies.
var knownScripts = func() map[string]*script {
	known := make(map[string]*script)
	add := func(s *script, texts ...string) {
		for _, text := range texts {
			normal, ok := normalLua([]byte(text))
			if !ok {
				panic("redis: a known script has no normal form: " + text)
			}
			known[normal] = s
		}
	}
	// whenOwner returns the common ways to write this script: if the value is ARGV[1], do
	// something, otherwise return 0.
	whenOwner := func(then string) []string {
		var texts []string
		for _, condition := range []string{
			`redis.call("get",KEYS[1]) == ARGV[1]`,
			`ARGV[1] == redis.call("get",KEYS[1])`,
		} {
			texts = append(texts,
				"if "+condition+" then "+then+" else return 0 end",
				"if "+condition+" then "+then+" end return 0")
		}
		return texts
	}
	for _, del := range []string{"del", "unlink"} {
		add(&script{true, 1, planOwnerDel, replyDone}, whenOwner(`return redis.call("`+del+`",KEYS[1])`)...)
	}
	for _, name := range []string{"expire", "pexpire", "expireat", "pexpireat"} {
		add(&script{true, 2, planOwnerExpire(name), replyDone}, whenOwner(`return redis.call("`+name+`",KEYS[1],ARGV[2])`)...)
	}
	add(&script{true, 2, planOwnerRefresh, replyRefresh}, whenOwner(
		`if tonumber(ARGV[2]) > 0 then return redis.call("expire",KEYS[1],ARGV[2]) end redis.call("persist",KEYS[1]) return 1`)...)
	add(&script{false, 2, planLaravelAdd, replySet},
		`return redis.call("exists",KEYS[1]) < 1 and redis.call("setex",KEYS[1],ARGV[2],ARGV[1])`)
	return known
}()

// planOwnerDel deletes the key if its value is args[0].
func planOwnerDel(c *conn, _ *call, key []byte, args [][]byte) failure {
	cmd := add(c, &command.Delete{}, key)
	cmd.If, cmd.Expected = command.IfEqual, args[0]
	return ""
}

// planOwnerExpire sets the key's expiry to args[1] if its value is args[0].
func planOwnerExpire(name string) func(*conn, *call, []byte, [][]byte) failure {
	return func(c *conn, _ *call, key []byte, args [][]byte) failure {
		return expire(&c.addOwnerExpire(key, args[0]).Expiry, unitOf([]byte(name)), args[1], name, true)
	}
}

// addOwnerExpire adds an Expire to the plan. ReturnValue only makes a hash an error, as it is for
// GET in the script.
func (c *conn) addOwnerExpire(key, owner []byte) *command.Expire {
	cmd := add(c, &command.Expire{}, key)
	cmd.If, cmd.Expected, cmd.ReturnValue = command.IfEqual, owner, true
	return cmd
}

// planOwnerRefresh plans Laravel's refresh of a lock. The lock then lasts args[1] seconds. If
// args[1] is 0 or less, the lock does not expire.
func planOwnerRefresh(c *conn, q *call, key []byte, args [][]byte) failure {
	if n, ok := store.ParseInt(args[1]); !ok || n > 0 {
		return planOwnerExpire("expire")(c, q, key, args)
	}
	c.addOwnerExpire(key, args[0])
	return ""
}

// replyRefresh answers whether the client owns the lock, even if there was no expiry to remove.
func replyRefresh(c *conn, q *call) { c.w.flag(q.rs[0].Found) }

// planLaravelAdd sets the key to args[0] for args[1] seconds, if the key is missing.
func planLaravelAdd(c *conn, _ *call, key []byte, args [][]byte) failure {
	cmd := c.addSet(key, args[0])
	cmd.If = command.IfAbsent
	return expire(&cmd.Expiry, unit{seconds: true}, args[1], "setex", false)
}

// scripts remembers the digests of scripts, per tenant. It is safe for concurrent use.
type scripts struct {
	mu    sync.Mutex
	known map[string]map[digest]*script // by tenant; guarded by mu
}

// digest identifies a script. It is the SHA-1 of the text in lower-case hexadecimal digits.
type digest [2 * sha1.Size]byte

// maxScripts is how many scripts are remembered per tenant. Above this number, all are forgotten.
// Clients then get the error NOSCRIPT and send the text again.
const maxScripts = 1_000

func newScripts() *scripts { return &scripts{known: make(map[string]map[digest]*script)} }

func digestOf(text []byte) (d digest) {
	sum := sha1.Sum(text)
	hex.Encode(d[:], sum[:])
	return d
}

// learn remembers a script's text. It returns nil if the script is not known.
func (s *scripts) learn(tenant string, text []byte) (digest, *script) {
	d := digestOf(text)
	if known := s.find(tenant, d); known != nil {
		return d, known
	}
	normal, ok := normalLua(text)
	known := knownScripts[normal]
	if !ok || known == nil {
		return d, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known[tenant] == nil || len(s.known[tenant]) >= maxScripts {
		s.known[tenant] = make(map[digest]*script)
	}
	s.known[tenant][d] = known
	return d, known
}

// find returns the script with this digest, or nil if no client has sent its text.
func (s *scripts) find(tenant string, d digest) *script {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.known[tenant][d]
}

func (s *scripts) forget(tenant string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.known, tenant)
}

// parseDigest reads a digest. Upper and lower case are equal.
func parseDigest(b []byte) (d digest, ok bool) {
	if len(b) != len(d) {
		return d, false
	}
	copy(d[:], strings.ToLower(string(b)))
	return d, true
}

// script returns the script of an EVAL or EVALSHA, or a failure if it is not known.
func (c *conn) script(args [][]byte) (*script, failure) {
	if is(args[0], "eval") {
		if _, s := c.s.scripts.learn(c.space.Tenant, args[1]); s != nil {
			return s, ""
		}
		return nil, errScript
	}
	if d, ok := parseDigest(args[1]); ok {
		if s := c.s.scripts.find(c.space.Tenant, d); s != nil {
			return s, ""
		}
	}
	return nil, errNoScript
}

// evalEnds reports whether the script releases or extends a lock. It returns true for an unknown
// digest. Such a call changes nothing, but the client must get NOSCRIPT, so that it sends the text.
func evalEnds(c *conn, args [][]byte) bool {
	s, f := c.script(args)
	return f == errNoScript || s != nil && s.ends
}

// planEval plans EVAL and EVALSHA: text or digest, number of keys, keys, arguments. Additional
// arguments have no effect.
func planEval(c *conn, q *call) failure {
	keys, args, f := scriptArguments(q.args[2:])
	if f != "" {
		return f
	}
	s, f := c.script(q.args)
	if f == errScript {
		c.reportUnsupportedScript(q.args[1])
	}
	switch {
	case f != "":
		return f
	case len(keys) == 0 || len(args) < s.args:
		return errScriptArg
	}
	q.reply = s.reply
	return s.plan(c, q, keys[0], args)
}

// scriptArguments reads the number of keys, and splits the keys from the other arguments.
func scriptArguments(args [][]byte) (keys, rest [][]byte, f failure) {
	n, ok := store.ParseInt(args[0])
	args = args[1:]
	switch {
	case !ok:
		return nil, nil, errNotInteger
	case n > int64(len(args)):
		return nil, nil, "ERR Number of keys can't be greater than number of args"
	case n < 0:
		return nil, nil, "ERR Number of keys can't be negative"
	}
	return args[:n], args[n:], ""
}

func runScriptLoad(c *conn, args [][]byte) failure {
	d, s := c.s.scripts.learn(c.space.Tenant, args[2])
	if s == nil {
		c.reportUnsupportedScript(args[2])
		return errScript
	}
	c.w.bulk(d[:])
	return ""
}

func runScriptExists(c *conn, args [][]byte) failure {
	c.w.array(len(args) - 2)
	for _, name := range args[2:] {
		d, ok := parseDigest(name)
		c.w.flag(ok && c.s.scripts.find(c.space.Tenant, d) != nil)
	}
	return ""
}

func runScriptFlush(c *conn, args [][]byte) failure {
	if len(args) > 3 || len(args) == 3 && !is(args[2], "sync", "async") {
		return "ERR SCRIPT FLUSH only support SYNC|ASYNC option"
	}
	c.s.scripts.forget(c.space.Tenant)
	c.w.ok()
	return ""
}
