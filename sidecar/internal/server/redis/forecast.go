package redis

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

// forecast is the memory that the first calls of a transaction will need.
type forecast struct {
	demand store.Forecast
	calls  int // how many calls it covers
	db     int // the database that they leave selected
}

// While the store has room for this multiple of a transaction's size plus the margin, its calls are
// not planned until EXEC.
const (
	roomFactor      = 2
	roomMarginBytes = 1 << 20
)

// checkRoom refuses a write that is being queued if the store cannot hold it, as Redis does.
func (c *conn) checkRoom(cmd *commandSpec, args [][]byte, size int) errorReply {
	t, s := c.multi, c.s.cfg.Store
	if s == nil || t.aborted || !cmd.has(flagWrite) || s.HasRoom(c.keyspace.Tenant, roomFactor*int64(t.bytes+size)+roomMarginBytes) {
		return ""
	}
	defer c.selectDB(c.db) // planning applies a queued SELECT
	c.selectDB(t.forecast.db)
	for _, queued := range t.calls[t.forecast.calls:] {
		c.addToForecast(queued.cmd, queued.args)
	}
	before := t.forecast.demand
	c.addToForecast(cmd, args)
	t.forecast.calls, t.forecast.db = len(t.calls)+1, c.db
	if t.forecast.demand == before { // a delete, for example
		return ""
	}
	if r := s.CheckForecast(c.keyspace, t.forecast.demand); r.Status == command.Refused {
		return resultError(&r)
	}
	return ""
}

// addToForecast ignores an invalid call, which EXEC reports.
func (c *conn) addToForecast(cmd *commandSpec, args [][]byte) {
	isRelevant := cmd.has(flagWrite) && cmd.keys != noKeys || cmd.name == "select"
	if isRelevant && c.resetPlan(cmd.planSize(len(args))) == "" && c.planCall(&call{cmd: cmd, args: args}) == "" {
		c.s.cfg.Store.AddToForecast(&c.multi.forecast.demand, c.plan)
	}
}
