//go:build kubernetes

package kubernetes

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// podObject holds the fields of a Pod that the kubelet implements.
type podObject struct {
	Metadata struct {
		Name, UID, DeletionTimestamp string
		Labels                       map[string]string
	}
	Spec struct {
		NodeName                   string
		SecurityContext            struct{ FSGroup int }
		InitContainers, Containers []containerSpec
		Volumes                    []volumeSpec
	}
}

type containerSpec struct {
	Name, Image, RestartPolicy string
	Args                       []string
	Env                        []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	SecurityContext                             struct{ RunAsUser, RunAsGroup int }
	StartupProbe, LivenessProbe, ReadinessProbe *probeSpec
	Lifecycle                                   struct {
		PreStop struct{ Exec struct{ Command []string } }
	}
}

type probeSpec struct {
	HTTPGet, TCPSocket *struct {
		Path string
		Port any // a name or a number
	}
}

// pod is a running pod.
type pod struct {
	podObject

	ip, dir    string
	netns      *harness.Process
	volumes    map[string]string // host directories, by name
	containers []*container      // the started ones, sidecars first
	ready      bool
}

// kubelet runs the pods of all nodes. It acts only during await. It neither restarts containers nor
// enforces grace periods, so an unexpected exit fails the test and a hanging pod times it out.
type kubelet struct {
	*controlPlane

	pods    map[string]*pod // by name
	created int             // the number of pods so far; IPs are never reused
}

func newKubelet(c *controlPlane) *kubelet {
	k := &kubelet{controlPlane: c, pods: make(map[string]*pod)}
	k.syncHosts()
	return k
}

// await reconciles the pods until condition holds.
func (k *kubelet) await(what string, condition func() bool) {
	k.t.Helper()
	await(k.t, what, func() (bool, string) {
		k.syncPods()
		k.syncHosts()
		var states []string
		for name, p := range k.pods {
			states = append(states, fmt.Sprintf("%s ready=%t terminating=%t", name, p.ready, p.isTerminating()))
		}
		return condition(), strings.Join(states, ", ")
	})
}

func (k *kubelet) syncPods() {
	var list struct{ Items []podObject }
	k.get(corePath+"/pods", &list)
	for _, object := range list.Items {
		if object.Spec.NodeName == "" {
			continue
		}
		p := k.pods[object.Metadata.Name]
		if p == nil {
			p = k.createPod(object)
		}
		p.podObject = object
		if p.isTerminating() {
			k.terminatePod(p)
		} else {
			k.runPod(p)
		}
	}
}

// syncHosts publishes the ready endpoints of the services, as the cluster's DNS does for headless
// ones. All containers mount the file as /etc/hosts.
func (k *kubelet) syncHosts() {
	var list struct {
		Items []struct {
			Metadata  struct{ Labels map[string]string }
			Endpoints []struct {
				Addresses  []string
				Conditions struct{ Ready bool }
			}
		}
	}
	k.get("/apis/discovery.k8s.io/v1/namespaces/"+namespace+"/endpointslices", &list)
	var hosts strings.Builder
	for _, slice := range list.Items {
		service := slice.Metadata.Labels["kubernetes.io/service-name"]
		for _, endpoint := range slice.Endpoints {
			if endpoint.Conditions.Ready {
				fmt.Fprintf(&hosts, "%s %s.%s.svc.cluster.local\n", endpoint.Addresses[0], service, namespace)
			}
		}
	}
	// A bind mount follows the inode, so overwrite the file in place. The padding avoids truncation.
	file, err := os.OpenFile(k.hostsPath(), os.O_CREATE|os.O_WRONLY, 0o644)
	harness.Must(k.t, err)
	defer file.Close()
	_, err = fmt.Fprintf(file, "%-2048s", hosts.String())
	harness.Must(k.t, err)
}

func (k *kubelet) hostsPath() string { return filepath.Join(k.dir, "hosts") }

func (k *kubelet) createPod(object podObject) *pod {
	k.created++
	p := &pod{
		podObject: object, ip: fmt.Sprintf("10.88.0.%d", 10+k.created), volumes: make(map[string]string),
		dir: filepath.Join(k.dir, fmt.Sprintf("%d-%s", k.created, object.Metadata.Name)),
	}
	harness.Must(k.t, os.Mkdir(p.dir, 0o755))
	k.connectPod(p)
	for _, v := range p.Spec.Volumes {
		p.volumes[v.Name] = k.prepareVolume(p, v)
	}
	k.pods[p.Metadata.Name] = p
	k.reportStatus(p)
	return p
}

func (k *kubelet) reportStatus(p *pod) {
	ready := "False"
	if p.ready {
		ready = "True"
	}
	k.mustSend(http.MethodPatch, corePath+"/pods/"+p.Metadata.Name+"/status", fmt.Sprintf(
		`{"status": {"phase": "Running", "podIP": %q, "podIPs": [{"ip": %[1]q}],
		"conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": %q}]}}`,
		p.ip, ready, time.Now().UTC().Format(time.RFC3339)))
}

// runPod starts each container once its predecessor has passed its startup probe, and reports
// changes of readiness.
func (k *kubelet) runPod(p *pod) {
	ready := true
	for i, spec := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		if i < len(p.Spec.InitContainers) && spec.RestartPolicy != "Always" {
			k.t.Fatalf("init container %s is not a sidecar", spec.Name)
		}
		if i == len(p.containers) {
			p.containers = append(p.containers, k.createContainer(p, spec))
		}
		c := p.containers[i]
		c.checkHealth()
		if c.state != containerRunning {
			ready = false
			break
		}
		ready = ready && c.probe(spec.ReadinessProbe)
	}
	if ready != p.ready {
		p.ready = ready
		k.reportStatus(p)
	}
}

// terminatePod stops the containers in reverse order, and then deletes the pod.
func (k *kubelet) terminatePod(p *pod) {
	for _, c := range slices.Backward(p.containers) {
		c.terminate()
		if c.state != containerStopped {
			return
		}
	}
	p.netns.Kill()
	delete(k.pods, p.Metadata.Name)
	k.mustSend(http.MethodDelete, corePath+"/pods/"+p.Metadata.Name+"?gracePeriodSeconds=0", "")
}

// listPods returns the pods of a component of the chart, sorted by name.
func (k *kubelet) listPods(component string) (pods []*pod) {
	for _, name := range slices.Sorted(maps.Keys(k.pods)) {
		if p := k.pods[name]; p.Metadata.Labels["app.kubernetes.io/component"] == component {
			pods = append(pods, p)
		}
	}
	return pods
}

// areReady reports whether a component has exactly n pods, all of them ready.
func (k *kubelet) areReady(component string, n int) bool {
	pods := k.listPods(component)
	return len(pods) == n && !slices.ContainsFunc(pods, func(p *pod) bool { return !p.ready || p.isTerminating() })
}

func (p *pod) isTerminating() bool { return p.Metadata.DeletionTimestamp != "" }

// daemon returns the container of the server or agent.
func (p *pod) daemon() *container { return p.containers[0] }

type containerState int

const (
	containerStarting containerState = iota // has not passed its startup probe
	containerRunning
	containerInHook // runs its preStop hook
	containerStopping
	containerStopped
)

type container struct {
	containerSpec

	t       *testing.T
	pod     *pod
	image   image
	prefix  []string // runs a command in the container
	env     []string
	state   containerState
	process *harness.Process
	hook    *harness.Process
}

func (c *container) start() {
	c.process = c.spawn(c.Name, slices.Concat(c.image.command, c.Args)...)
	c.state = containerStarting
}

func (c *container) kill() {
	c.process.Kill()
	c.state = containerStopped
}

func (c *container) checkHealth() {
	switch {
	case c.state == containerStopped:
	case !c.process.Running():
		c.t.Fatalf("%s of %s has exited", c.Name, c.pod.Metadata.Name)
	case c.state == containerStarting && c.probe(c.StartupProbe):
		c.state = containerRunning
	case c.state == containerRunning && !c.probe(c.LivenessProbe):
		c.t.Fatalf("%s of %s failed its liveness probe", c.Name, c.pod.Metadata.Name)
	}
}

// terminate advances the container's shutdown without blocking.
func (c *container) terminate() {
	hook := c.Lifecycle.PreStop.Exec.Command
	switch {
	case c.state < containerInHook:
		if len(hook) > 0 {
			c.hook = c.spawn("prestop", hook...)
		}
		c.state = containerInHook
	case c.state == containerInHook && !c.hook.Running():
		if c.hook != nil {
			mustHaveSucceeded(c.t, c.hook)
		}
		c.process.Signal(c.image.stopSignal)
		c.state = containerStopping
	case c.state == containerStopping && !c.process.Running():
		mustHaveSucceeded(c.t, c.process)
		c.state = containerStopped
	}
}

func mustHaveSucceeded(t *testing.T, p *harness.Process) {
	t.Helper()
	if !p.ExitState().Success() {
		t.Fatalf("%s:\n%s", p.ExitState(), p.Tail())
	}
}

// probe reports whether a probe succeeds. A missing one does.
func (c *container) probe(spec *probeSpec) bool {
	switch {
	case spec == nil:
		return true
	case spec.HTTPGet != nil:
		return getStatus(c.t, "http://"+c.resolvePort(spec.HTTPGet.Port)+spec.HTTPGet.Path, "") == http.StatusOK
	}
	conn, err := net.Dial("tcp", c.resolvePort(spec.TCPSocket.Port))
	if err != nil {
		return false
	}
	harness.Must(c.t, conn.Close())
	return true
}

// resolvePort returns the address of a named or numbered port.
func (c *container) resolvePort(port any) string {
	for _, p := range c.Ports {
		if port == p.Name {
			port = p.ContainerPort
		}
	}
	return net.JoinHostPort(c.pod.ip, fmt.Sprint(port))
}

// getStatus returns the status of a GET request with an optional bearer token, or 0 if the
// connection is refused.
func getStatus(t *testing.T, url, token string) int {
	request, err := http.NewRequest(http.MethodGet, url, nil)
	harness.Must(t, err)
	request.Close = true
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	r, err := (&http.Client{Timeout: harness.Timeout}).Do(request)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return 0
	}
	harness.Must(t, err)
	defer r.Body.Close()
	return r.StatusCode
}
