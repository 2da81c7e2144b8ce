package php

import "github.com/coatcheck/coatcheck/sidecar/internal/server"

// watchPeerExit closes the connection when the process that opened it exits. The kernel alone keeps
// the connection, and with it the bound locks, alive for as long as a child process has inherited
// the socket. The watch costs a file descriptor, so it starts with the first bound lock.
func (c *conn) watchPeerExit() {
	if c.stopPeerWatch != nil {
		return
	}
	var err error
	if c.stopPeerWatch, err = server.WatchPeerExit(c.RawConn()); err != nil {
		c.Warn("failed to watch client process; its children may keep its locks alive", "error", err)
	}
}
