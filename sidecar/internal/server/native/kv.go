package native

import (
	"context"
	"errors"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/glob"
	"github.com/coatcheck/coatcheck/sidecar/internal/locks"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

func valueResponse(found bool, value *command.ValueResponse) wire.ValueResponse {
	return wire.ValueResponse{Value: wire.BinaryResponse(*value), Present: found}
}

// ifExpected returns the condition of a request with an optional expected value.
func ifExpected(expected []byte) command.Condition {
	if expected == nil {
		return command.Always
	}
	return command.IfEqual
}

// errNotBatchable is returned by a planner for a request that is not exactly one store command.
var errNotBatchable = errors.New("the request cannot be batched")

// checkResult converts a rejection by the store into an error.
func checkResult(r command.Result) error {
	if r.Status == command.Refused {
		return rejectionError(&r)
	}
	return nil
}

func planGet(c *conn, req wire.KeyRef) (*command.Get, error) {
	cmd := &c.reused.get
	*cmd = command.Get{Header: c.header(req.Bucket, req.Key)}
	return cmd, nil
}

func respondValue(cmd *command.Get, r command.Result) (wire.ValueResponse, error) {
	return valueResponse(r.Found, &cmd.Response), checkResult(r)
}

func kvGetDel(c *conn, req wire.KeyRef) (wire.ValueResponse, error) {
	cmd := &command.GetDelete{Header: c.valueHeader(command.OpGetDelete, req.Bucket, req.Key)}
	r, err := c.executeChecked(cmd)
	return valueResponse(r.Found, &cmd.Response), err
}

func kvGetEx(c *conn, req wire.ExpireRequest) (wire.ValueResponse, error) {
	if req.TTLMillis < 0 {
		return wire.ValueResponse{}, c.invalidRequest("ttl_ms is %d; it must be at least 0", req.TTLMillis)
	}
	cmd := &command.Expire{Header: c.header(req.Bucket, req.Key), Expiry: command.Expiry{TTLMillis: req.TTLMillis}, ReturnValue: true}
	r, err := c.executeChecked(cmd)
	return valueResponse(r.Found, &cmd.Response), err
}

func kvType(c *conn, req wire.KeyRef) (wire.TextResponse, error) {
	cmd := &command.TTL{Header: c.header(req.Bucket, req.Key)}
	if r, err := c.executeChecked(cmd); err != nil || !r.Found {
		return "none", err
	}
	return wire.TextResponse(typeName(cmd.Response.IsHash)), nil
}

func typeName(isHash bool) string {
	if isHash {
		return "hash"
	}
	return "string"
}

func kvMGet(c *conn, req wire.MGetRequest, w *wire.Writer) error {
	before := len(*w.Out)
	w.List(len(req.Keys))
	gets := keyCommands{prototype: &c.reused.get, bucket: req.Bucket, keys: req.Keys}
	return c.executeOnKeys(gets, func(cmd command.Command, r command.Result) error {
		if r.Reason == command.WrongType { // as in Redis, a hash does not fail the other keys
			wire.ValueResponse{}.Encode(w)
			return nil
		}
		if err := checkResult(r); err != nil {
			return err
		}
		value := command.ValueOf(cmd)
		if size := len(*w.Out) - before + value.Len(); size > c.s.cfg.MaxFrame {
			return wire.TooLargeError("the response", size, c.s.cfg.MaxFrame)
		}
		valueResponse(r.Found, value).Encode(w)
		return nil
	})
}

func planSet(c *conn, req wire.SetRequest) (*command.Set, error) {
	cmd := &c.reused.set
	*cmd = command.Set{
		Header:          c.valueHeader(command.OpSet, req.Bucket, req.Key),
		Expiry:          command.Expiry{TTLMillis: req.TTLMillis},
		Value:           req.Value,
		If:              ifExpected(req.IfEq),
		Expected:        req.IfEq,
		KeepTTL:         req.KeepTTL,
		ReturnOld:       req.Get,
		ReadAfterMicros: req.ReadAfterMicros,
		Evictable:       req.Evictable,
		EvictLast:       req.EvictLast,
		Bookkeeping:     req.Bookkeeping,
	}
	switch {
	case req.NX && req.XX, (req.NX || req.XX) && req.IfEq != nil:
		return nil, c.invalidRequest("nx, xx and ifeq are mutually exclusive")
	case req.ReadAfterMicros != 0 && (req.XX || req.IfEq != nil || req.Get):
		return nil, c.invalidRequest("read_after_us excludes xx, ifeq and get")
	case req.KeepTTL && req.TTLMillis > 0:
		return nil, c.invalidRequest("ttl_ms and keepttl are mutually exclusive")
	case req.NX:
		cmd.If = command.IfAbsent
	case req.XX:
		cmd.If = command.IfPresent
	}
	return cmd, nil
}

// kvMSet continues after a refused key, so that one large value does not leave the others stale.
func kvMSet(c *conn, req wire.MSetRequest) (wire.BoolResponse, error) {
	if len(req.Keys) != len(req.Values) {
		return false, c.invalidRequest("there are %d keys but %d values", len(req.Keys), len(req.Values))
	}
	sets := keyCommands{
		prototype: &command.Set{
			Expiry: command.Expiry{TTLMillis: req.TTLMillis}, Evictable: req.Evictable, EvictLast: req.EvictLast,
			ReadAfterMicros: req.ReadAfterMicros,
		},
		bucket: req.Bucket,
		keys:   req.Keys,
		values: req.Values,
	}
	var firstRefusal error
	err := c.executeOnKeys(sets, func(_ command.Command, r command.Result) error {
		if firstRefusal == nil {
			firstRefusal = checkResult(r)
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	return firstRefusal == nil, firstRefusal
}

func kvMDel(c *conn, req wire.MGetRequest) (wire.List[wire.BoolResponse], error) {
	deleted := make(wire.List[wire.BoolResponse], 0, len(req.Keys))
	deletes := keyCommands{prototype: new(command.Delete), bucket: req.Bucket, keys: req.Keys}
	err := c.executeOnKeys(deletes, func(cmd command.Command, r command.Result) error {
		n, err := respondCount(cmd, r)
		deleted = append(deleted, n > 0)
		return err
	})
	return deleted, err
}

func planSetNX(c *conn, req wire.SetNXRequest) (*command.Set, error) {
	return planSet(c, wire.SetRequest{
		KeyRef:    req.KeyRef,
		Value:     req.Value,
		TTLMillis: req.TTLMillis,
		NX:        true,
		Evictable: req.Evictable,
	})
}

func respondSet(cmd *command.Set, r command.Result) (wire.SetResponse, error) {
	old := valueResponse(r.Found, &cmd.Response)
	return wire.SetResponse{Applied: r.Applied, Outdated: r.Outdated, ReturnOld: cmd.ReturnOld, Old: old}, checkResult(r)
}

// newCountHandler returns a handler that executes op on each key and responds with the number of
// keys found or changed.
func newCountHandler(op command.Op) handler {
	execute := func(c *conn, req wire.KeysRequest) (wire.IntResponse, error) {
		keys := keysOf(req)
		if len(keys) == 0 {
			return 0, c.invalidRequest("at least one key is required")
		}
		var total wire.IntResponse
		commands := keyCommands{prototype: op.New(), bucket: req.Bucket, keys: keys}
		err := c.executeOnKeys(commands, func(cmd command.Command, r command.Result) error {
			n, err := respondCount(cmd, r)
			total += n
			return err
		})
		return total, err
	}
	plan := func(c *conn, req wire.KeysRequest) (command.Command, error) {
		keys := keysOf(req)
		if len(keys) != 1 {
			return nil, errNotBatchable
		}
		cmd := op.New()
		*cmd.Head() = c.valueHeader(op, req.Bucket, keys[0])
		return cmd, nil
	}
	return withBatching(newHandler(execute, admitRateLimited), plan, respondCount)
}

func keysOf(req wire.KeysRequest) [][]byte {
	if req.Key != nil {
		return append(req.Keys, req.Key)
	}
	return req.Keys
}

func respondCount(_ command.Command, r command.Result) (wire.IntResponse, error) {
	if r.Applied || r.Found {
		return 1, nil
	}
	return 0, checkResult(r)
}

// respondChanged executes cmd and responds with whether it changed anything.
func (c *conn) respondChanged(cmd command.Command) (wire.BoolResponse, error) {
	r, err := c.executeChecked(cmd)
	return wire.BoolResponse(r.Applied), err
}

func kvDelIfEq(c *conn, req wire.DelIfEqRequest) (wire.BoolResponse, error) {
	cmd := &command.Delete{Header: c.valueHeader(command.OpDelete, req.Bucket, req.Key), If: ifExpected(req.Expected), Expected: req.Expected}
	return c.respondChanged(cmd)
}

func kvFlush(c *conn, req wire.FlushRequest) (wire.BoolResponse, error) {
	if c.isCommandLine() {
		c.audit("bucket flush requested", "bucket", string(req.Bucket))
	}
	return c.respondChanged(&command.Flush{Header: c.valueHeader(command.OpFlush, req.Bucket, nil), ByPrefix: req.ByPrefix})
}

func kvExpire(c *conn, req wire.ExpireRequest) (wire.BoolResponse, error) {
	return kvExpireIfEq(c, wire.ExpireIfEqRequest{ExpireRequest: req})
}

// kvExpireIfEq responds with false and changes nothing unless the TTL is positive.
func kvExpireIfEq(c *conn, req wire.ExpireIfEqRequest) (wire.BoolResponse, error) {
	if req.TTLMillis <= 0 {
		return false, nil
	}
	cmd := &command.Expire{Header: c.header(req.Bucket, req.Key), If: ifExpected(req.Expected), Expected: req.Expected}
	cmd.TTLMillis = req.TTLMillis
	return c.respondChanged(cmd)
}

func planExpire(c *conn, req wire.ExpireRequest) (*command.Expire, error) {
	if req.TTLMillis <= 0 {
		return nil, errNotBatchable
	}
	return &command.Expire{Header: c.header(req.Bucket, req.Key), Expiry: command.Expiry{TTLMillis: req.TTLMillis}}, nil
}

func planPersist(c *conn, req wire.KeyRef) (*command.Expire, error) {
	return &command.Expire{Header: c.header(req.Bucket, req.Key)}, nil
}

func respondApplied(_ *command.Expire, r command.Result) (wire.BoolResponse, error) {
	return wire.BoolResponse(r.Applied), checkResult(r)
}

func planTTL(c *conn, req wire.KeyRef) (*command.TTL, error) {
	return &command.TTL{Header: c.header(req.Bucket, req.Key)}, nil
}

func respondTTL(cmd *command.TTL, r command.Result) (wire.IntResponse, error) {
	if !r.Found {
		return -2, checkResult(r)
	}
	return wire.IntResponse(cmd.Response.TTLMillis), checkResult(r)
}

func planIncrBy(c *conn, req wire.IncrByRequest) (*command.Incr, error) {
	cmd := &command.Incr{Header: c.header(req.Bucket, req.Key), Evictable: req.Evictable, Bookkeeping: req.Bookkeeping}
	switch string(req.IfMissing) {
	case "", "create":
	case "fail":
		cmd.MustExist = true
	default:
		return nil, c.invalidRequest("missing is %q; it must be create or fail", req.IfMissing)
	}
	cmd.Delta = req.Delta.Or(1)
	cmd.TTLMillis = req.TTLMillis
	if req.Floor.Present {
		cmd.Floor = new(req.Floor.Value)
	}
	return cmd, nil
}

func respondIncrBy(cmd *command.Incr, r command.Result) (wire.Nullable[wire.IntResponse], error) {
	return wire.Nullable[wire.IntResponse]{Value: wire.IntResponse(cmd.Response.Number), Present: r.Found}, checkResult(r)
}

func planAppend(c *conn, req wire.AppendValueRequest) (*command.Append, error) {
	return &command.Append{Header: c.header(req.Bucket, req.Key), Value: req.Value, MaxLength: c.s.cfg.MaxFrame}, nil
}

func respondAppend(cmd *command.Append, r command.Result) (wire.IntResponse, error) {
	if r.Reason == command.TooLong {
		return 0, wire.TooLargeError("the value", int(r.RequiredBytes), cmd.MaxLength)
	}
	return wire.IntResponse(cmd.Response.Length), checkResult(r)
}

func planStrlen(c *conn, req wire.KeyRef) (*command.Strlen, error) {
	return &command.Strlen{Header: c.header(req.Bucket, req.Key)}, nil
}

func respondStrlen(cmd *command.Strlen, r command.Result) (wire.IntResponse, error) {
	return wire.IntResponse(cmd.Response.Length), checkResult(r)
}

func kvScan(c *conn, req wire.ScanRequest) (wire.ScanResponse, error) {
	cmd := &command.Scan{
		Header:    c.header(req.Bucket, nil),
		KeyPrefix: req.StartsWith,
		Cursor:    uint64(req.Cursor),
		Limit:     clampLimit(req.Count),
	}
	if len(req.StartsWith) == 0 {
		cmd.KeyPrefix = glob.LiteralPrefix(req.Match)
	}
	_, err := c.executeChecked(cmd)
	if err != nil {
		return wire.ScanResponse{}, err
	}
	if req.Match != nil {
		pattern := glob.Compile(req.Match)
		cmd.Response.Keys = slices.DeleteFunc(cmd.Response.Keys, func(key string) bool { return !pattern.Match(key) })
	}
	size := 0
	for _, key := range cmd.Response.Keys {
		size += len(key)
	}
	if err := c.memory.ensure(int64(size)); err != nil {
		return wire.ScanResponse{}, err
	}
	return wire.ScanResponse{Cursor: cmd.Response.Cursor, Keys: cmd.Response.Keys}, nil
}

func kvWait(c *conn, req wire.WaitRequest) (wire.Nullable[wire.WaitResponse], error) {
	knownVersion := uint64(req.Version)
	timeout := locks.Milliseconds(req.TimeoutMillis)
	cmd := detachCommand(&command.GetVersion{Header: c.header(req.Bucket, req.Key), KnownVersion: knownVersion})
	respond := func(found, changed bool) wire.Nullable[wire.WaitResponse] {
		state := wire.WaitResponse{Value: valueResponse(found, &cmd.Response.ValueResponse), Version: cmd.Response.Version}
		return wire.Nullable[wire.WaitResponse]{Value: state, Present: changed}
	}
	r, err := c.execute(cmd)
	if err != nil || cmd.Response.Version != knownVersion || timeout == 0 {
		return respond(r.Found, cmd.Response.Version != knownVersion), err
	}
	waiters := &c.s.cfg.Tenant.Waiters
	if !waiters.TryAcquire(1) {
		return wire.Nullable[wire.WaitResponse]{}, c.rejectWaiter()
	}
	pending := &wait{quota: waiters, retainedBytes: retainedSize(cmd.Key, nil)}
	return deferResponse(c, pending, func(ctx context.Context) (wire.Nullable[wire.WaitResponse], error) {
		r, done, err := c.client.Watch(ctx, cmd, knownVersion, timeout)
		pending.afterSend = done
		return respond(r.Found, done != nil), err
	})
}
