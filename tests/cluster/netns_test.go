package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// For network faults, each node runs in its own network namespace, connected by a bridge in a
// separate namespace. An idle process keeps each namespace alive, so none outlives the tests.

// netnsCommand returns the command prefix that enters the node's namespace, if it has one.
func (n *node) netnsCommand() []string {
	if n.netns == nil {
		return nil
	}
	return []string{"nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", n.netns.PID()), "--"}
}

// tryRun runs a command in the node's namespace and returns its output.
func (n *node) tryRun(line string) (string, error) {
	command := append(n.netnsCommand(), strings.Fields(line)...)
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return string(out), nil
}

func (n *node) run(line string) string {
	n.cluster.t.Helper()
	out, err := n.tryRun(line)
	harness.Must(n.cluster.t, err)
	return out
}

// openSocketInNetns calls net.Listen or net.Dial in the node's namespace.
func openSocketInNetns[T any](n *node, open func(_, _ string) (T, error), address string) (T, error) {
	var zero T
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	original, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return zero, err
	}
	defer original.Close()
	target, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", n.netns.PID()))
	if err != nil {
		return zero, err
	}
	defer target.Close()
	if err := unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err != nil {
		return zero, err
	}
	// Restore the thread instead of letting it exit, which would send Pdeathsig to its children.
	defer unix.Setns(int(original.Fd()), unix.CLONE_NEWNET)
	return open("tcp", address)
}

// setUpNetwork creates the bridge.
func (cl *cluster) setUpNetwork() {
	cl.t.Helper()
	check.RequireRoot(cl.t, "create network namespaces")
	for _, program := range []string{"ip", "iptables", "nsenter", "ss", "unshare"} {
		check.RequireProgram(cl.t, program)
	}
	bridge := &node{cluster: cl, netns: cl.createNetns()}
	if _, err := bridge.tryRun("ip link add switch0 type bridge"); err != nil {
		check.SkipUnlessCI(cl.t, "network namespaces are unavailable: "+err.Error())
	}
	bridge.run("ip link set switch0 up")
	cl.bridge = bridge
	cl.subnet = "10.77.0"
}

// connectToBridge creates the node's namespace and its link to the bridge.
func (n *node) connectToBridge() {
	cl := n.cluster
	cl.t.Helper()
	n.netns = cl.createNetns()
	cl.bridge.run(fmt.Sprintf("ip link add port%d master switch0 up type veth peer name eth0 netns %d", n.index,
		n.netns.PID()))
	n.run("ip link set lo up")
	n.run("ip address add " + n.address + "/24 dev eth0")
	n.run("ip link set eth0 up")
}

// createNetns starts a process that keeps a new network namespace alive.
func (cl *cluster) createNetns() *harness.Process {
	cl.t.Helper()
	p := harness.StartProcess(cl.t, cl.secretFile+".log", exec.Command("unshare", "--net", "--", "sleep",
		"infinity"))
	harness.Eventually(cl.t, waitTimeout, "the network namespace exists", func() (bool, string) {
		if !p.Running() {
			check.SkipUnlessCI(cl.t, "network namespaces are unavailable: "+p.Tail())
		}
		program, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", p.PID())) // unshare execs sleep
		return string(program) == "sleep\n", fmt.Sprint(err)
	})
	return p
}

// partition drops packets between nodes and others in the selected directions. A single iptables
// call covers all peers: otherwise a node could still replicate and acknowledge writes while the
// partition is incomplete.
func partition(nodes, others []*node, dropInbound, dropOutbound bool) {
	var addresses []string
	for _, n := range others {
		addresses = append(addresses, n.address)
	}
	for _, n := range nodes {
		if dropInbound {
			n.run("iptables -w -A INPUT -j DROP -s " + strings.Join(addresses, ","))
		}
		if dropOutbound {
			n.run("iptables -w -A OUTPUT -j DROP -d " + strings.Join(addresses, ","))
		}
	}
}

// vanish unplugs hosts and kills their daemons, so that their peers get no FIN or RST.
func vanish(nodes ...*node) {
	for _, n := range nodes {
		n.cluster.bridge.run(fmt.Sprintf("ip link set port%d down", n.index))
	}
	for _, n := range nodes {
		n.Kill()
	}
}

// reappear plugs vanished hosts back in and starts their daemons.
func reappear(nodes ...*node) {
	for _, n := range nodes {
		n.cluster.bridge.run(fmt.Sprintf("ip link set port%d up", n.index))
		n.start()
	}
}

// rotateAddresses gives each of the stopped nodes the address of the next.
func (cl *cluster) rotateAddresses(nodes ...*node) {
	first := nodes[0].address
	for i, n := range nodes {
		n.run("ip address flush dev eth0")
		n.address = first
		if i+1 < len(nodes) {
			n.address = nodes[i+1].address
		}
	}
	for _, n := range nodes {
		n.run("ip address add " + n.address + "/24 dev eth0")
	}
	for _, n := range cl.nodes { // as a gratuitous ARP would
		n.run("ip neighbor flush dev eth0")
	}
}

// throttle limits the node's inbound bandwidth until undo is called.
func (n *node) throttle(bytesPerSecond int) (undo func()) {
	bridge, port := n.cluster.bridge, fmt.Sprintf("dev port%d root", n.index)
	_, err := bridge.tryRun(fmt.Sprintf("tc qdisc add %s tbf rate %dbps burst 256k latency 200ms", port,
		bytesPerSecond))
	if err != nil {
		check.SkipUnlessCI(n.cluster.t, "traffic shaping is unavailable: "+err.Error())
	}
	return func() { bridge.run("tc qdisc del " + port) }
}

// limitBandwidth limits the node's link in both directions.
func (n *node) limitBandwidth(bytesPerSecond int) {
	n.throttle(bytesPerSecond)
	n.run(fmt.Sprintf("tc qdisc add dev eth0 root tbf rate %dbps burst 256k latency 200ms", bytesPerSecond))
}

// heal removes all partitions.
func (cl *cluster) heal() {
	for _, n := range cl.nodes {
		n.heal()
	}
}

// heal removes the partitions that were set up on this node.
func (n *node) heal() { n.run("iptables -w -F") }
