package native

import (
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// watchPeerExit closes the connection when the process that opened it exits. Otherwise, a child
// process that inherited the socket would keep the connection and its bound locks alive. The watch
// costs a file descriptor, so it starts with the first bound lock.
func (c *conn) watchPeerExit() {
	if c.stopPeerWatch != nil {
		return
	}
	var err error
	if c.stopPeerWatch, err = platform.WatchPeerExit(c.RawConn()); err != nil {
		c.Warn("failed to watch client process; its children may keep its locks alive", "error", err)
	}
}

// heirPollInterval is needed because the kernel does not announce the end of a byte lock to a reader.
const heirPollInterval = 20 * time.Millisecond

// awaitHeirs keeps the lock of a `lock run` that has ended while its command's processes have not.
func (c *conn) awaitHeirs() {
	if c.clientInfo.SAPI != wire.LockRunSAPI || c.clientInfo.LivenessID == 0 {
		return
	}
	for c.client.HoldsLocks() && c.s.cfg.Liveness.IsLocked(c.clientInfo.LivenessID) {
		select {
		case <-time.After(heirPollInterval):
		case <-c.s.net.Context.Done():
			return
		}
	}
}
