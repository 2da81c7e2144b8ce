package redis

import "runtime"

// Errors that abort or prevent a long-running command.
const (
	errStopping     errorReply = "ABORTED the daemon is stopping"
	errDisconnected errorReply = "ABORTED the client disconnected"
	errLongPattern  errorReply = "LIMIT pattern exceeds 1024 bytes"
)

// yieldOrAbort lets other connections run; long-running commands must call it periodically. If the
// command should abort, it marks the connection for closing and returns the reason.
func (c *conn) yieldOrAbort() errorReply {
	runtime.Gosched()
	errReply := c.checkAborted()
	c.quit = c.quit || errReply != ""
	return errReply
}

// yieldAndContinue is yieldOrAbort for callers that cannot return an error. If it returns false,
// one replaces the current reply. No further command is served, so c.aborted is never reset.
func (c *conn) yieldAndContinue() bool {
	if c.aborted == "" {
		c.aborted = c.yieldOrAbort()
	}
	return c.aborted == ""
}

// checkAborted returns an error if the server is draining or the client has disconnected.
func (c *conn) checkAborted() errorReply {
	switch {
	case c.Draining():
		return errStopping
	case c.PeerClosed():
		return errDisconnected
	}
	return ""
}
