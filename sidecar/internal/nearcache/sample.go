package nearcache

import (
	"context"
	"math/rand/v2"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Looking up and recording a key costs a third as much as reading it from a local store, and is wasted on
// a scan. A large batch is therefore judged by a sample of its keys, which delays caching by one read.

const (
	minSampledKeys = 64
	sampleSize     = 8
	// minSeenSamples marks a batch as repeated. A single one is too often a false positive.
	minSeenSamples = 3
	// unsampledOneIn lets a batch become local even if the keys of its sample keep changing.
	unsampledOneIn = 32
)

// shouldSample is false in a cluster, where a lookup is far cheaper than the read that it may save.
func (s source) shouldSample(batch *command.Batch) bool {
	return len(batch.Commands) >= minSampledKeys && s.isStandalone() && rand.IntN(unsampledOneIn) != 0
}

// readSampledBatch bypasses the cache if the sample is new to the doorkeeper, which then remembers only that.
func (s source) readSampledBatch(ctx context.Context, batch *command.Batch) (command.Result, error) {
	var sample [sampleSize]read
	seen := 0
	for i := range sample {
		rd := &sample[i]
		s.beginRead(rd, batch.Commands[i*len(batch.Commands)/sampleSize].(*command.Get))
		if s.region.doorkeeper.hasSeen(rd.hash, rd.entry.sum) {
			seen++
		}
	}
	if seen >= minSeenSamples {
		return s.readBatch(ctx, batch)
	}
	result, err := s.next.Do(ctx, batch)
	if result.Reason == command.ResponseTooLarge { // the caller repeats the read
		return result, err
	}
	s.tenant.misses.Add(int64(len(batch.Commands)))
	for i := range sample {
		s.region.doorkeeper.record(sample[i].hash, sample[i].entry.sum)
	}
	return result, err
}
