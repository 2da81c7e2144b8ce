//go:build kubernetes

package kubernetes

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	apiServerURL = "https://" + hostIP + ":6443"
	// hostIP is advertised by the API server, which rejects a loopback address.
	hostIP    = "10.88.0.1"
	zoneLabel = "topology.kubernetes.io/zone"

	namespace = "shop"
	corePath  = "/api/v1/namespaces/" + namespace
	appsPath  = "/apis/apps/v1/namespaces/" + namespace
)

// controlPlane is a Kubernetes cluster without nodes. Its namespace enforces the restricted Pod
// Security level.
type controlPlane struct {
	t      *testing.T
	dir    string
	token  string
	client *http.Client
}

// startControlPlane runs the given controllers, in the syntax of kube-controller-manager.
func startControlPlane(t *testing.T, controllers string) *controlPlane {
	c := &controlPlane{
		t: t, dir: harness.NewDir(t), token: rand.Text(),
		client: &http.Client{
			Timeout:   harness.Timeout,
			Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}},
		},
	}
	mustRun(t, exec.Command("ip", "link", "set", "lo", "up"))
	mustRun(t, exec.Command("ip", "address", "replace", hostIP+"/32", "dev", "lo"))
	c.writeCredentials()

	c.start("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
	c.start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--cert-dir=certs",
		"--bind-address="+hostIP, "--advertise-address="+hostIP, "--service-cluster-ip-range=10.96.0.0/24",
		"--token-auth-file=tokens.csv", "--service-account-issuer=test",
		"--service-account-key-file=key.pem", "--service-account-signing-key-file=key.pem",
		"--kubelet-preferred-address-types=InternalIP", "--enable-priority-and-fairness=false",
		"--disable-admission-plugins=TaintNodesByCondition", // no kubelet reports the nodes of addNode as ready
		"--feature-gates=PodTopologyLabelsAdmission=true")   // the default from 1.35
	await(t, "the API server is ready", func() (bool, string) {
		r := c.send(http.MethodGet, "/readyz", "")
		return r.status == http.StatusOK, r.body
	})
	common := []string{"--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"}
	c.start("kube-scheduler", common...)
	c.start("kube-controller-manager", append(common, "--controllers="+controllers)...)

	c.create("/api/v1/namespaces", `metadata: {name: %s, labels: {
		pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/warn: restricted}}`, namespace)
	c.create(corePath+"/serviceaccounts", "metadata: {name: default}")
	return c
}

func (c *controlPlane) writeCredentials() {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	harness.Must(c.t, err)
	block := &pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}
	writeFile(c.t, filepath.Join(c.dir, "key.pem"), string(pem.EncodeToMemory(block)), 0o600)
	writeFile(c.t, filepath.Join(c.dir, "tokens.csv"), c.token+",admin,admin,system:masters\n", 0o600)
	writeFile(c.t, filepath.Join(c.dir, "kubeconfig"), fmt.Sprintf(`
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: %q, insecure-skip-tls-verify: true}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test, namespace: %s}}]
current-context: test
`, apiServerURL, c.token, namespace), 0o600)
}

func (c *controlPlane) start(program string, args ...string) {
	cmd := exec.Command(toolPath(program), args...)
	cmd.Dir = c.dir
	p := harness.StartProcess(c.t, filepath.Join(c.dir, program+".log"), cmd)
	c.t.Cleanup(p.Kill) // a graceful shutdown is slow
}

// addNode registers a node, and a persistent volume that any pod can claim.
func (c *controlPlane) addNode(name, zone string) {
	c.create("/api/v1/nodes", `{metadata: {name: %[1]s, labels: {kubernetes.io/hostname: %[1]s, %s: %s}},
		status: {capacity: {cpu: "8", memory: 32Gi, pods: "20"}}}`, name, zoneLabel, zone)
	c.create("/api/v1/persistentvolumes", `{metadata: {name: %[1]s},
		spec: {capacity: {storage: 4Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /unused/%[1]s}}}`, name)
}

// helm runs Helm against the cluster and returns its output.
func (c *controlPlane) helm(args ...string) string {
	c.t.Helper()
	cmd := exec.Command(toolPath("helm"), args...)
	cmd.Env = append(os.Environ(), "HOME="+c.dir, "KUBECONFIG="+filepath.Join(c.dir, "kubeconfig"))
	return mustRun(c.t, cmd)
}

// response is a response of the API server. After a transport error, status is 0.
type response struct {
	status  int
	body    string
	warning string
}

// send sends a request whose body is YAML.
func (c *controlPlane) send(method, path, body string) response {
	request, err := http.NewRequest(method, apiServerURL+path, strings.NewReader(strings.ReplaceAll(body, "\t", " ")))
	harness.Must(c.t, err)
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Content-Type", "application/yaml")
	r, err := c.client.Do(request)
	if err != nil {
		return response{body: err.Error()}
	}
	defer r.Body.Close()
	content, err := io.ReadAll(r.Body)
	harness.Must(c.t, err)
	return response{status: r.StatusCode, body: string(content), warning: r.Header.Get("Warning")}
}

// mustSend fails the test on an error or a warning.
func (c *controlPlane) mustSend(method, path, body string) string {
	c.t.Helper()
	r := c.send(method, path, body)
	if r.status/100 != 2 || r.warning != "" {
		c.t.Fatalf("%s %s: %+v", method, path, r)
	}
	return r.body
}

func (c *controlPlane) create(path, format string, args ...any) {
	c.t.Helper()
	c.mustSend(http.MethodPost, path, fmt.Sprintf(format, args...))
}

func (c *controlPlane) get(path string, result any) {
	c.t.Helper()
	harness.Must(c.t, json.Unmarshal([]byte(c.mustSend(http.MethodGet, path, "")), result))
}

// pod is the part of a Pod that the tests use.
type pod struct {
	Metadata struct {
		Name              string
		DeletionTimestamp string
		Labels            map[string]string
	}
	Spec struct {
		NodeName                   string
		InitContainers, Containers []container
	}
	Status struct {
		PodIP                 string
		Conditions            []struct{ Type, Status string }
		InitContainerStatuses []struct{ RestartCount int }
	}
}

func (p pod) isReady() bool {
	for _, condition := range p.Status.Conditions {
		if condition.Type == "Ready" {
			return condition.Status == "True" && p.Metadata.DeletionTimestamp == ""
		}
	}
	return false
}

type container struct {
	Name string
	Env  []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
}

func (c *controlPlane) listPods(component string) []pod {
	c.t.Helper()
	var list struct{ Items []pod }
	c.get(corePath+"/pods?labelSelector=app.kubernetes.io/component="+component, &list)
	return list.Items
}

// awaitPods waits until a component has count pods, which are all in the described state.
func (c *controlPlane) awaitPods(component string, count int, state string, isInState func(pod) bool) (pods []pod) {
	c.t.Helper()
	await(c.t, "the "+component+" pods are "+state, func() (bool, string) {
		pods = c.listPods(component)
		if i := slices.IndexFunc(pods, func(p pod) bool { return !isInState(p) }); i >= 0 {
			return false, fmt.Sprintf("%s: %+v", pods[i].Metadata.Name, pods[i].Status)
		}
		return len(pods) == count, fmt.Sprint(len(pods), " pods")
	})
	return pods
}

func (c *controlPlane) awaitScheduledPods(component string, count int) []pod {
	c.t.Helper()
	return c.awaitPods(component, count, "scheduled", func(p pod) bool { return p.Spec.NodeName != "" })
}
