package store

import "github.com/coatcheck/coatcheck/sidecar/internal/command"

// Forecast is the batchDemand of a batch that is still being assembled. It reserves nothing.
type Forecast struct{ totalBytes, unevictableBytes int64 }

// HasRoom reports whether eviction could make room for a tenant's values of any class.
func (s *Store) HasRoom(tenant string, bytes int64) bool {
	e := evictor{store: s, requester: s.tenant(tenant)}
	return e.canMakeRoom(demand{class: command.UnevictableValues, bytes: bytes}) &&
		e.canMakeRoom(demand{class: noDemand.class, bytes: bytes})
}

// AddToForecast adds the demand of commands to f, without executing them.
func (s *Store) AddToForecast(f *Forecast, commands []command.Command) {
	batch := &command.Batch{Commands: commands}
	s.prepareBatch(batch)
	need := estimateBatch(batch, s.estimateDemand)
	f.totalBytes += need.total.bytes
	f.unevictableBytes += need.unevictable.bytes
}

// CheckForecast refuses with command.Full if a batch with that demand would not be admitted now.
func (s *Store) CheckForecast(keyspace command.Keyspace, f Forecast) command.Result {
	e := evictor{store: s, requester: s.tenant(keyspace.Tenant)}
	for _, need := range []demand{
		{class: command.UnevictableValues, bytes: f.unevictableBytes},
		{class: noDemand.class, bytes: f.totalBytes},
	} {
		if need.bytes > 0 && !e.canMakeRoom(need) {
			return s.outOfMemory(e.requester, need)
		}
	}
	return command.Result{}
}
