package redis

// Failures that stop a long command.
const (
	errStopping    failure = "ERR the daemon is stopping; the command was given up"
	errGone        failure = "ERR the client has disconnected; the command was given up"
	errLongPattern failure = "ERR a pattern has 1024 bytes at most"
)

// proceed is called from time to time by long commands. It lets other connections run. If the
// answer is no longer needed, it returns the reason, and the connection ends.
func (c *conn) proceed() failure {
	c.Slot.Yield()
	f := c.unneeded()
	c.quit = c.quit || f != ""
	return f
}

// unneeded returns a failure if the answer is no longer needed.
func (c *conn) unneeded() failure {
	switch {
	case c.Draining():
		return errStopping
	case c.PeerClosed():
		return errGone
	}
	return ""
}
