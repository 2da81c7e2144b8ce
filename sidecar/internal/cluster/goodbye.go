package cluster

import (
	"context"
	"sync"
	"time"
)

// goodbyeTimeout keeps an unresponsive server from delaying a restart, for which PHP's requests are waiting.
const goodbyeTimeout = 250 * time.Millisecond

// SayGoodbye tells the servers that this agent is stopping, so that they do not report it as vanished.
func (n *Node) SayGoodbye() {
	ctx, cancel := context.WithTimeout(context.Background(), goodbyeTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, server := range n.connectedServers() {
		calls.Go(func() { _, _ = n.call(ctx, server, []byte{requestGoodbye}) }) // a failure only causes a warning there
	}
	calls.Wait()
}
