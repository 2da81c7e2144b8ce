package nearcache

import (
	"context"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// maxBatchReads is the size of the largest batch that is served from a region, which never yields.
const maxBatchReads = 1000

// Do implements command.Executor. It serves a Get, or a batch of nothing else, from the region if
// it can. The result of a hit has no time of execution.
func (c *Cache) Do(ctx context.Context, cmd command.Command) (command.Result, error) {
	// For the daemon itself, a local store is faster than the region.
	if c.isStandalone() && !command.CallOf(ctx).ClientCaches || !c.isCacheable(cmd) {
		return c.next.Do(ctx, cmd)
	}
	t := c.tenants[cmd.Head().Keyspace.Tenant]
	r := c.ensureRegion(t)
	if r == nil {
		return c.next.Do(ctx, cmd)
	}
	s := source{Cache: c, tenant: t, region: r}
	batch, isBatch := cmd.(*command.Batch)
	switch {
	case !isBatch:
		return s.readKey(ctx, cmd.(*command.Get))
	case s.shouldSample(batch):
		return s.readSampledBatch(ctx, batch)
	}
	return s.readBatch(ctx, batch)
}

func (c *Cache) isCacheable(cmd command.Command) bool {
	switch cmd := cmd.(type) {
	case *command.Get:
		return fitsEntry(&cmd.Header)
	case *command.Batch:
		return c.isCacheableBatch(cmd)
	}
	return false
}

func (c *Cache) isCacheableBatch(batch *command.Batch) bool {
	if batch.IfAllAbsent || len(batch.Commands) == 0 || len(batch.Commands) > maxBatchReads {
		return false
	}
	// A cluster rejects an atomic batch that spans groups, whether or not its keys are cached.
	needsOneGroup := batch.Atomic && !c.isStandalone()
	for _, member := range batch.Commands {
		get, ok := member.(*command.Get)
		if !ok || !fitsEntry(&get.Header) || get.Keyspace.Tenant != batch.Keyspace.Tenant {
			return false
		}
		if needsOneGroup && groupOf(get.Key) != groupOf(batch.Commands[0].Head().Key) {
			return false
		}
	}
	return true
}

// source is a Cache together with the region of one request's tenant.
type source struct {
	*Cache
	tenant *tenantCache
	region *region
}

// read is the state of one Get.
type read struct {
	get  *command.Get
	hash uint64
	// entry is the hit if request is nil, and otherwise the entry that the response may become.
	entry entry
	// request is what the next executor receives: get itself, a Fill, or nil for a hit.
	request command.Command
}

// beginRead sums the counters before planRead chooses the lease, so that its loss invalidates the entry.
func (s source) beginRead(rd *read, get *command.Get) {
	rd.get = get
	rd.hash = indexHash(&get.Header)
	rd.entry.entryHeader = s.region.beginEntry(&get.Header)
}

// planRead looks for a hit, and otherwise prepares the request. now is from before any request.
func (s source) planRead(rd *read, now int64) {
	get := rd.get
	if s.region.filled.has(uint64(rd.entry.keyCounter)) { // far more likely to be in the CPU's cache than the index
		if e, found := s.region.lookup(&get.Header, rd.hash); found && s.region.isCurrent(&e.entryHeader, now) {
			rd.entry = e
			return
		}
	}
	rd.request = get
	if !s.region.doorkeeper.hasSeen(rd.hash, rd.entry.sum) {
		return
	}
	if s.isStandalone() {
		rd.request = &command.Fill{Header: get.Header}
	} else if lease := s.cfg.LeaseOf(int(rd.entry.group)); lease != 0 {
		rd.request = &command.Fill{Header: get.Header, Lease: lease}
	}
}

// completeMiss passes the response to rd.request on to the Get, and caches it if that is allowed.
func (s source) completeMiss(rd *read, result command.Result, sentAt int64) {
	if result.Reason != command.ResponseTooLarge { // otherwise the caller repeats the read
		s.tenant.misses.Add(1)
		s.region.doorkeeper.record(rd.hash, rd.entry.sum)
	}
	fill, ok := rd.request.(*command.Fill)
	if !ok {
		return
	}
	value := &rd.get.Response
	*value = fill.Response.ValueResponse
	if fill.Response.ValidMillis <= 0 || !s.region.canHold(value.Len()) {
		return
	}
	value.Flatten()
	rd.entry.found = result.Found
	rd.entry.expiresAt = sentAt + fill.Response.ValidMillis
	s.region.appendEntry(&rd.get.Header, rd.hash, rd.entry.entryHeader, value.Value)
}

// completeHit puts the entry's value into the response. It fails if the entry was overwritten.
func (s source) completeHit(rd *read) (result command.Result, intact bool) {
	rd.get.Response = command.ValueResponse{}
	if size := int64(rd.entry.valueLength); rd.get.ExceedsResponseLimit(size) {
		return command.RefuseSize(command.ResponseTooLarge, size), true
	}
	rd.get.Response.Value, intact = s.region.valueOf(&rd.entry)
	return command.Result{Found: rd.entry.found}, intact
}

func (s source) readKey(ctx context.Context, get *command.Get) (command.Result, error) {
	now := Now()
	var rd read
	s.beginRead(&rd, get)
	s.planRead(&rd, now)
	if rd.request != nil {
		result, err := s.next.Do(ctx, rd.request)
		if err == nil {
			s.completeMiss(&rd, result, now)
		}
		return result, err
	}
	result, intact := s.completeHit(&rd)
	if !intact {
		s.tenant.misses.Add(1)
		return s.next.Do(ctx, get)
	}
	if result.Status == command.OK {
		s.tenant.daemonHits.Add(1)
	}
	return result, nil
}

// readBatch fetches the keys that are not cached, and then validates the hits again. They were thus
// current when the others were read, and the batch is as atomic as it is without a cache.
func (s source) readBatch(ctx context.Context, batch *command.Batch) (command.Result, error) {
	now := Now()
	reads := make([]read, len(batch.Commands))
	misses := &command.Batch{Header: batch.Header, Atomic: batch.Atomic, AtomicPerGroup: batch.AtomicPerGroup}
	misses.Commands = make([]command.Command, 0, len(reads))
	// In two short loops, the processor overlaps the cache misses of several keys.
	for i, member := range batch.Commands {
		s.beginRead(&reads[i], member.(*command.Get))
	}
	var hitBytes int64
	for i := range reads {
		s.planRead(&reads[i], now)
		if reads[i].request != nil {
			misses.Commands = append(misses.Commands, reads[i].request)
		} else {
			hitBytes += int64(reads[i].entry.valueLength)
		}
	}
	command.ResetResponse(batch)
	result := command.Result{Applied: true}
	var err error
	if len(misses.Commands) > 0 {
		result, err = s.next.Do(ctx, misses)
	}
	if size := hitBytes + command.ResponseSize(misses, result); batch.ExceedsResponseLimit(size) {
		return command.RefuseSize(command.ResponseTooLarge, size), nil
	}
	if len(misses.Response.Results) != len(misses.Commands) { // the batch has failed as a whole
		return result, err
	}
	batch.Response = s.completeMisses(reads, &misses.Response, now)
	hits := int64(len(reads) - len(misses.Commands))
	if !s.completeHits(reads, batch.Response.Results) {
		s.tenant.misses.Add(hits)
		return s.next.Do(ctx, batch)
	}
	s.tenant.daemonHits.Add(hits)
	return result, err
}

// completeMisses returns the response to a batch, without the results of its hits.
func (s source) completeMisses(reads []read, fetched *command.BatchResponse, sentAt int64) command.BatchResponse {
	response := command.BatchResponse{Results: make([]command.Result, len(reads))}
	if fetched.Errors != nil {
		response.Errors = make([]error, len(reads))
	}
	next := 0
	for i := range reads {
		if reads[i].request == nil {
			continue
		}
		if fetched.Errors != nil && fetched.Errors[next] != nil {
			response.Errors[i] = fetched.Errors[next]
		} else {
			response.Results[i] = fetched.Results[next]
			s.completeMiss(&reads[i], response.Results[i], sentAt)
		}
		next++
	}
	return response
}

// completeHits fills in the results of the hits. It fails if one of them is no longer valid.
func (s source) completeHits(reads []read, results []command.Result) bool {
	now := Now()
	for i := range reads {
		if reads[i].request != nil {
			continue
		}
		var intact bool
		results[i], intact = s.completeHit(&reads[i])
		if !intact || !s.region.isCurrent(&reads[i].entry.entryHeader, now) {
			return false
		}
	}
	return true
}
