package redis

import (
	"math"
	"math/bits"
	"slices"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/status"
)

// footprint is what a transaction does in a cluster. It stays zero on a standalone daemon.
type footprint struct {
	groups       uint64 // bitmap of the replication groups of its keys
	mutates      bool
	returnsValue bool
	linksGroups  bool // it has a WATCH or a flush, which concerns the keys of other groups too
}

func (f footprint) spansGroups() bool { return bits.OnesCount64(f.groups) > 1 }

// isSplittable reports whether each group can execute its commands independently. Writes that come
// with values to return could not be deduplicated; see command.NeedsRequestID.
func (f footprint) isSplittable() bool {
	readsAndWrites := f.mutates && f.returnsValue
	return !f.linksGroups && !readsAndWrites
}

// trackPlan adds the planned commands to a footprint.
func (c *conn) trackPlan(f *footprint) {
	groupOfKey := c.s.cfg.GroupOfKey
	if groupOfKey == nil {
		return
	}
	for _, cmd := range c.plan {
		properties := command.PropertiesOf(cmd)
		f.groups |= 1 << groupOfKey(cmd.Head().Key)
		if properties.Flushes {
			f.groups = math.MaxUint64
		}
		f.mutates = f.mutates || properties.Mutates
		f.returnsValue = f.returnsValue || properties.ReturnsValue
		f.linksGroups = f.linksGroups || properties.Flushes
	}
}

// trackWatches adds the watched keys to a footprint.
func (c *conn) trackWatches(f *footprint) {
	groupOfKey := c.s.cfg.GroupOfKey
	if groupOfKey == nil {
		return
	}
	for watched := range c.watches.tokens {
		f.groups |= 1 << groupOfKey([]byte(watched.key))
		f.linksGroups = true
	}
}

// trackQueuedCall adds a call to a footprint before EXEC. It leaves out those without key arguments,
// such as SELECT and EVAL, because planning them has side effects.
func (c *conn) trackQueuedCall(f *footprint, cmd *commandSpec, args [][]byte) errorReply {
	if c.s.cfg.GroupOfKey == nil || cmd.keys == noKeys {
		return ""
	}
	if errReply := c.resetPlan(cmd.planSize(len(args))); errReply != "" {
		return errReply
	}
	if isValid := c.planCall(&call{cmd: cmd, args: args}) == ""; isValid { // EXEC reports the error
		c.trackPlan(f)
	}
	return ""
}

// checkGroups returns CROSSSLOT if a transaction spans groups and may not be split.
func (c *conn) checkGroups(t *transaction) errorReply {
	switch {
	case !t.footprint.spansGroups():
		return ""
	case !t.footprint.isSplittable():
		return executorError(command.ErrCrossGroup)
	case c.s.cfg.SplitTransactions:
		return ""
	}
	c.reportUnsupported(status.UnsupportedCrossGroup, "multi")
	return executorError(command.ErrCrossGroup) +
		"; if it only reads or only writes, and need not be atomic across keys, set redis.split_transactions = true"
}

// isBatchRejection reports whether a result applies to a whole batch, or to a group's part of one.
func isBatchRejection(r command.Result) bool {
	return r.Reason == command.WriteTooLarge || r.Reason == command.Full
}

// isPartlyExecuted reports whether some groups have executed their parts of a split transaction or
// an MSET, while others have rejected theirs.
func isPartlyExecuted(results []command.Result) bool {
	wasExecuted := func(r command.Result) bool { return !isBatchRejection(r) }
	return slices.ContainsFunc(results, wasExecuted) && slices.ContainsFunc(results, isBatchRejection)
}

// partialError returns the error of a call in a partly executed batch, if a group rejected it.
// Clients throw the first error, and its usual prefix would say that nothing was executed.
func partialError(results []command.Result) errorReply {
	i := slices.IndexFunc(results, isBatchRejection)
	if i < 0 {
		return ""
	}
	return "PARTIAL some of the writes were executed, but others were rejected: " + resultError(&results[i])
}
