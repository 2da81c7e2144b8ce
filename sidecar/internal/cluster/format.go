package cluster

// The entries of the log have a format, which is their first byte. A version of this program reads
// its own format and the one before. A host writes the newest format that all members read. So
// hosts of two successive versions work together, and can be upgraded one after the other. The same
// number tells a host which items and fields it may send to a peer.

// oldest is the format of a host that has not yet told its own.
const oldest = 1

// chooseFormat sets the format in which this host writes entries.
func (e *Engine) chooseFormat() {
	all := byte(newest)
	for _, h := range e.hosts {
		if h.ID != e.cfg.ID {
			all = min(all, max(oldest, e.peer(h.ID).reads))
		}
	}
	if all != e.format {
		e.cfg.Log.Info("the format of the cluster's log is chosen", "format", all, "newest", newest)
		e.format = all
	}
}
