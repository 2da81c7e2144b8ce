package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/harness"
)

// Separated hosts: each runs in its own network namespace. A bridge in another namespace connects
// them. A namespace lives as long as an idle process in it, so nothing is left after the tests.

// inside returns the command that runs others in the host's namespace.
func (h *host) inside() []string {
	if h.apart == nil {
		return nil
	}
	return []string{"nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", h.apart.PID()), "--"}
}

// try runs a command in the host's namespace.
func (h *host) try(line string) error {
	command := append(h.inside(), strings.Fields(line)...)
	if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return nil
}

func (h *host) run(line string) {
	h.team.t.Helper()
	harness.Must(h.team.t, h.try(line))
}

// socketIn opens a TCP socket in the host's namespace.
func socketIn[T any](h *host, open func(_, _ string) (T, error), address string) (T, error) {
	var none T
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return none, err
	}
	defer own.Close()
	other, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", h.apart.PID()))
	if err != nil {
		return none, err
	}
	defer other.Close()
	if err := unix.Setns(int(other.Fd()), unix.CLONE_NEWNET); err != nil {
		return none, err
	}
	// The thread must live on: its end would kill the processes that it has started.
	defer unix.Setns(int(own.Fd()), unix.CLONE_NEWNET)
	return open("tcp", address)
}

// separate makes the namespaces and connects them.
func (g *team) separate() {
	g.t.Helper()
	if os.Getuid() != 0 {
		harness.Missing(g.t, "network namespaces need root")
	}
	for _, program := range []string{"ip", "iptables", "nsenter", "unshare"} {
		harness.Find(g.t, program)
	}
	bridge := &host{team: g, apart: g.namespace()}
	if err := bridge.try("ip link add switch0 type bridge"); err != nil {
		harness.Missing(g.t, "network namespaces cannot be had: "+err.Error())
	}
	bridge.run("ip link set switch0 up")
	g.bridge = bridge
	for _, h := range g.hosts {
		h.apart = g.namespace()
		h.address = fmt.Sprintf("10.77.0.%d", h.index+1)
		bridge.run(fmt.Sprintf("ip link add port%d type veth peer name eth0 netns %d", h.index,
			h.apart.PID()))
		bridge.run(fmt.Sprintf("ip link set port%d master switch0 up", h.index))
		h.run("ip link set lo up")
		h.run("ip address add " + h.address + "/24 dev eth0")
		h.run("ip link set eth0 up")
	}
}

// namespace starts a process that keeps a new network namespace alive.
func (g *team) namespace() *harness.Process {
	g.t.Helper()
	p := harness.StartProcess(g.t, g.secret+".log", exec.Command("unshare", "--net", "--", "sleep",
		"infinity"))
	harness.Eventually(g.t, patience, "a network namespace is made", func() (bool, string) {
		if !p.Running() {
			harness.Missing(g.t, "network namespaces cannot be had: "+p.Tail())
		}
		program, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", p.PID())) // unshare becomes sleep
		return string(program) == "sleep\n", fmt.Sprint(err)
	})
	return p
}

// cut drops all packets from others to hosts, from hosts to others, or both. One rule for all
// others makes the cut at one moment. If a host were cut off from one peer after another, it could
// still copy and acknowledge changes in between.
func cut(hosts, others []*host, deaf, mute bool) {
	var addresses []string
	for _, h := range others {
		addresses = append(addresses, h.address)
	}
	for _, h := range hosts {
		if deaf {
			h.run("iptables -w -A INPUT -j DROP -s " + strings.Join(addresses, ","))
		}
		if mute {
			h.run("iptables -w -A OUTPUT -j DROP -d " + strings.Join(addresses, ","))
		}
	}
}

// throttle limits the traffic to the host, until the returned function is called.
func (h *host) throttle(bytesASecond int) (end func()) {
	bridge, port := h.team.bridge, fmt.Sprintf("dev port%d root", h.index)
	err := bridge.try(fmt.Sprintf("tc qdisc add %s tbf rate %dbps burst 256k latency 200ms", port,
		bytesASecond))
	if err != nil {
		harness.Missing(h.team.t, "the kernel cannot limit traffic: "+err.Error())
	}
	return func() { bridge.run("tc qdisc del " + port) }
}

// heal removes all cuts.
func (g *team) heal() {
	for _, h := range g.hosts {
		h.run("iptables -w -F")
	}
}
