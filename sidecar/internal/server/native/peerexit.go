package native

import "github.com/coatcheck/coatcheck/sidecar/internal/platform"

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
