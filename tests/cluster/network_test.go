package cluster

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// TestPeersAreFarAway delays the data between hosts by 20 ms in each direction. Gossip is not
// delayed.
func TestPeersAreFarAway(t *testing.T) {
	t.Parallel()
	g := form(t, plan{apart: true, php: true, peerAdvertise: func(h *host) string {
		far := strings.TrimSuffix(h.peering(), "7") + "8" // the next port
		h.delay(far, 20*time.Millisecond)
		return far
	}})
	g.serveFor(either(2*time.Second, 20*time.Second))
}

// delay starts a proxy in front of the host's address for peers, which forwards all data later.
// Not every kernel has netem.
func (h *host) delay(listen string, late time.Duration) {
	t := h.team.t
	t.Helper()
	l, err := socketIn(h, net.Listen, listen)
	harness.Must(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := socketIn(h, net.Dial, h.peering())
			if err != nil {
				in.Close()
				continue
			}
			go forward(in, out, late)
			go forward(out, in, late)
		}
	}()
}

// forward forwards the data of one side, later and in order, until one side closes its connection.
func forward(from, to net.Conn, late time.Duration) {
	type piece struct {
		data []byte
		due  time.Time
	}
	pieces := make(chan piece, 1<<12)
	go func() {
		defer to.Close()
		for p := range pieces {
			<-time.After(time.Until(p.due))
			if _, err := to.Write(p.data); err != nil {
				from.Close() // the rest is dropped
			}
		}
	}()
	defer close(pieces)
	for {
		b := make([]byte, 32<<10)
		n, err := from.Read(b)
		if err != nil {
			return
		}
		pieces <- piece{b[:n], time.Now().Add(late)}
	}
}

// TestPacketsAreLost drops one in a hundred of all packets between hosts.
func TestPacketsAreLost(t *testing.T) {
	t.Parallel()
	g := form(t, plan{apart: true, php: true})
	for _, h := range g.hosts {
		h.run("iptables -w -A INPUT -i eth0 -m statistic --mode random --probability 0.01 -j DROP")
	}
	g.serveFor(either(2*time.Second, 60*time.Second))
}

// serveFor runs a load for a while. It logs how long visits took, for sessions that the client's
// host leads and for others.
func (g *team) serveFor(long time.Duration) {
	t := g.t
	t.Helper()
	var single []*session // with one client, which waits for no lock
	for _, h := range g.hosts {
		single = append(single, g.sessions(6, h)...)
	}
	c := g.invite(append(g.sessions(9, g.hosts...), single...)...)
	from := c.now()
	c.meanwhile(long)
	n := c.tally(from)
	c.leave()
	took := make(map[bool][]time.Duration) // by whether the client's host leads the session
	for _, s := range single {
		for _, v := range s.visits {
			if v.called >= from && v.what == stored {
				here := s.owner == s.hosts[0]
				took[here] = append(took[here], v.granted-v.called+v.over-v.storing)
			}
		}
	}
	for here, all := range took {
		slices.Sort(all)
		t.Logf("%d visits, led by the client's host: %v: p50 %v, p99 %v", len(all), here,
			middle(all), all[len(all)*99/100])
	}
	t.Logf("in %v: %s", long, tallied(n))
	if bad := n[odd] + n[superseded] + n[away] + n[notDone]; bad > 0 {
		t.Errorf("%d visits ended badly", bad)
	}
	c.judge()
}
