//go:build kubernetes

package kubernetes

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	maxNodes = 4
	// volumesPerNode is enough for all scenarios. Nothing recycles the volume of a deleted claim.
	volumesPerNode = 4
	// commandTimeout is shorter than the preStop hook, which no command of the guide may wait for.
	commandTimeout = 4 * time.Minute

	redisAddress = "tcp://" + hostIP + ":6379"
)

// cluster is a control plane with real nodes, which share a bridge with the test.
type cluster struct {
	*controlPlane
	nodes map[int]*harness.Process
	suite *testing.T // owns the nodes, whereas t is the current scenario
}

func nodeName(number int) string  { return fmt.Sprint("node-", number) }
func nodeIP(number int) string    { return fmt.Sprint("10.88.0.", 10+number) }
func podSubnet(number int) string { return fmt.Sprintf("10.244.%d.0/24", number) }

func startCluster(t *testing.T) *cluster {
	if obstacle := os.Getenv(noPodsVariable); obstacle != "" {
		check.SkipUnlessCI(t, "the pods were not run: "+obstacle)
	}
	c := &cluster{controlPlane: startControlPlane(t, "*,-serviceaccount"), nodes: map[int]*harness.Process{}, suite: t}
	// The guide's commands run in a checkout, and write their files there.
	harness.Must(t, os.Symlink(filepath.Join(harness.Root, "docker"), filepath.Join(c.dir, "docker")))
	c.run(fmt.Sprintf(`ip link add lan up type bridge
		ip address add %s/24 dev lan
		ip route add 10.96.0.0/24 via %s`, hostIP, nodeIP(1)))
	writeFile(t, filepath.Join(c.dir, "Corefile"), fmt.Sprintf(`.:53 {
		bind %s
		kubernetes cluster.local {
			kubeconfig kubeconfig test
			ttl 30
		}
		cache 30
	}`, hostIP), 0o644)
	c.start("coredns")
	c.create("/apis/storage.k8s.io/v1/storageclasses", `{
		metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}},
		provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer}`)
	harness.StartRedis(t, "--port", "6379", "--bind", hostIP, "--protected-mode", "no")
	for i, zone := range []string{"a", "b", "c"} {
		c.startNode(i+1, zone)
	}
	c.awaitNodes()
	return c
}

func (c *cluster) startNode(number int, zone string) {
	name := nodeName(number)
	c.connectNode(number)
	scripts := filepath.Join(harness.Root, "tests/dist/kubernetes")
	cmd := exec.Command("nsenter", "--net=/run/netns/"+name, scripts+"/isolate.sh", scripts+"/node.sh",
		name, zone, nodeIP(number), podSubnet(number), hostIP, os.Getenv(imagesVariable))
	cmd.Dir = filepath.Join(c.dir, name)
	cmd.Env = c.environment()
	for i := range volumesPerNode {
		path := filepath.Join(cmd.Dir, fmt.Sprint("volume-", i))
		harness.Must(c.t, os.MkdirAll(path, 0o755))
		// Unlike hostPath, a local volume honors fsGroup.
		c.create("/api/v1/persistentvolumes", `{metadata: {name: %[1]s-%d}, spec: {
			capacity: {storage: 4Gi}, accessModes: [ReadWriteOnce], storageClassName: local, local: {path: %s},
			nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [
				{key: kubernetes.io/hostname, operator: In, values: [%[1]s]}]}]}}}}`, name, i, path)
	}
	c.nodes[number] = harness.StartProcess(c.suite, cmd.Dir+".log", cmd)
}

// connectNode creates the node's network namespace. Its default gateway has no route out.
func (c *cluster) connectNode(number int) {
	c.run(fmt.Sprintf(`ip netns add %[1]s
		ip link add %[1]s master lan up type veth peer name eth0 netns %[1]s
		ip route add %[3]s via %[2]s
		ip -n %[1]s link set lo up
		ip -n %[1]s link set eth0 up
		ip -n %[1]s address add %[2]s/24 dev eth0
		ip -n %[1]s route add default via %[4]s
		nsenter --net=/run/netns/%[1]s tee /proc/sys/net/ipv4/ip_forward <<<1`, nodeName(number), nodeIP(number), podSubnet(number), hostIP))
	for other := 1; other <= maxNodes; other++ {
		if other != number {
			c.run(fmt.Sprintf("ip -n %s route add %s via %s", nodeName(number), podSubnet(other), nodeIP(other)))
		}
	}
}

func (c *cluster) awaitNodes() {
	for number, node := range c.nodes {
		await(c.t, nodeName(number)+" is ready", func() (bool, string) {
			if !node.Running() {
				c.t.Fatalf("%s has exited", nodeName(number))
			}
			r := c.send(http.MethodGet, "/api/v1/nodes/"+nodeName(number), "")
			return strings.Contains(r.body, `"KubeletReady"`), r.body
		})
	}
}

// powerOff cuts the link first, so that no peer sees a connection close.
func (c *cluster) powerOff(number int) {
	c.run("ip link delete " + nodeName(number))
	c.nodes[number].Stop()
	delete(c.nodes, number)
}

func (c *cluster) environment() []string {
	return append(os.Environ(), "HOME="+c.dir, "KUBECONFIG="+filepath.Join(c.dir, "kubeconfig"),
		"PATH="+toolPath("")+":"+os.Getenv("PATH"),
		"IMAGE=localhost/coatcheck:1", "PHP_IMAGE=localhost/coatcheck-site:1", "SOURCE="+redisAddress)
}

// try runs commands in Bash with additional variables, and returns their output.
func (c *cluster) try(commands string, variables ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-ec", commands)
	cmd.Dir = c.dir
	cmd.Env = append(c.environment(), variables...)
	cmd.WaitDelay = time.Second
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// run is like try, but fails the test if a command does.
func (c *cluster) run(commands string, variables ...string) string {
	c.t.Helper()
	output, err := c.try(commands, variables...)
	if err != nil {
		c.t.Fatalf("%s\n%v\n%s", commands, err, output)
	}
	return output
}

// runScenario ends the test after a failure, because each scenario starts where the previous one ended.
func (c *cluster) runScenario(name string, scenario func()) {
	hasPassed := c.suite.Run(name, func(t *testing.T) {
		c.t = t
		scenario()
	})
	c.t = c.suite
	if !hasPassed {
		state, err := c.try(`kubectl get pods,pvc -o wide
			kubectl get events --field-selector type=Warning --sort-by=.lastTimestamp | tail
			kubectl logs -l app.kubernetes.io/name=coatcheck --all-containers --prefix --ignore-errors`)
		c.t.Fatalf("the state after the failure (%v):\n%s", err, state)
	}
}

// signalAgent signals from outside the container, in which the agent is PID 1 and there is no shell.
func (c *cluster) signalAgent(p pod, signal syscall.Signal) {
	paths, err := filepath.Glob("/proc/[0-9]*/environ")
	harness.Must(c.t, err)
	for _, path := range paths {
		environment, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(environment), "COATCHECK_CLUSTER_NAME="+p.Metadata.Name+"\x00") {
			continue // another process, which may have exited
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		harness.Must(c.t, err)
		harness.Must(c.t, syscall.Kill(pid, signal))
		return
	}
	c.t.Fatalf("the agent of %s is not running", p.Metadata.Name)
}
