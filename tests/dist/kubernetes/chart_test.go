//go:build kubernetes

package kubernetes

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/demoserver"
)

const requiredValues = "--set=secretName=coatcheck,image=" + daemonImage + ",example.image=" + phpImage

func renderChart(kubernetesVersion, values string) *exec.Cmd {
	return exec.Command(toolPath("helm"), "template", "coatcheck", chartPath(), "--namespace="+namespace,
		"--kube-version="+kubernetesVersion, requiredValues, "--set="+values)
}

func TestChart_PassesLint(t *testing.T) {
	mustRun(t, exec.Command(toolPath("helm"), "lint", "--strict", chartPath(), requiredValues, "--set=example.enabled=true"))
}

func TestChart_RejectsInvalidValues(t *testing.T) {
	for values, want := range map[string]string{
		"image=":                              "/image",
		"secretName=":                         "/secretName",
		"replicas=2":                          "/replicas",
		"replicaCount=5":                      "replicaCount",
		"replicas=5":                          "must be at least replicas",
		"servers=4":                           "must know its zone",
		"example.enabled=true,example.image=": "example.image is required",
	} {
		out, err := renderChart("1.34.0", values).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: got %v, want an error with %q:\n%s", values, err, want, out)
		}
	}
}

func TestChart_DerivesBudgetFromReplicas(t *testing.T) {
	for values, want := range map[string]string{
		"servers=1,replicas=1": "",
		"servers=7,replicas=3": "maxUnavailable: 1",
		"servers=5,replicas=5": "maxUnavailable: 2",
	} {
		manifests := mustRun(t, renderChart("1.35.0", values))
		if got := regexp.MustCompile(`maxUnavailable: .*`).FindString(manifests); got != want {
			t.Errorf("%s: got %q, want %q", values, got, want)
		}
	}
}

// TestRelease_ServesSessionsThroughItsLifecycle is a single scenario, because each step needs the
// state that the previous one leaves.
func TestRelease_ServesSessionsThroughItsLifecycle(t *testing.T) {
	harness.RequirePHP(t)
	r := &release{kubelet: newKubelet(startControlPlane(t)), adminToken: rand.Text()}
	// Without the zone constraint, the scheduler would use zone a more than once.
	for i, zone := range []string{"a", "a", "a", "a", "b", "c"} {
		r.addNode(fmt.Sprint("node-", i), zone)
	}
	r.validateManifests()
	r.installAndBootstrap()
	r.checkZones()
	r.checkAdminToken()

	v := r.startVisitor(r.listPods("example"))
	for _, step := range []func(){r.evictServer, r.updateDuringOutage, r.replaceVolume, r.scaleUpAndDown} {
		step()
		served := v.requests.Load()
		r.await("the session has survived", func() bool { return t.Failed() || v.requests.Load() > served+2 })
	}
	v.stop()
	t.Logf("%d requests", v.requests.Load())
	r.runCLI("cluster", "verify")
	r.restartAllServers()
	harness.Must(t, v.visit())
}

// release is an installation of the chart.
type release struct {
	*kubelet

	adminToken string
}

// validateManifests submits the manifests with strict field validation, with all options set.
func (r *release) validateManifests() {
	const query = "?dryRun=All&fieldValidation=Strict"
	paths := map[string]string{
		"ConfigMap": corePath + "/configmaps", "Service": corePath + "/services",
		"StatefulSet": appsPath + "/statefulsets", "Deployment": appsPath + "/deployments",
		"PodDisruptionBudget": "/apis/policy/v1/namespaces/" + namespace + "/poddisruptionbudgets",
	}
	for _, values := range []string{
		"servers=1,replicas=1,spread.nodes=false,spread.zones=false",
		"servers=6,replicas=5,example.enabled=true,imagePullSecrets[0].name=pull,server.storage.className=fast," +
			"server.podAnnotations.a=b,server.priorityClassName=high,server.nodeSelector.a=b,server.tolerations[0].operator=Exists",
	} {
		for _, manifest := range strings.Split(mustRun(r.t, renderChart("1.35.0", values)), "---\n")[1:] {
			kind := regexp.MustCompile(`(?m)^kind: (\w+)`).FindStringSubmatch(manifest)[1]
			r.mustSend(http.MethodPost, paths[kind]+query, manifest)
		}
	}
	unrestricted := r.send(http.MethodPost, corePath+"/pods"+query,
		"{metadata: {name: root}, spec: {containers: [{name: root, image: root}]}}")
	if !strings.Contains(unrestricted.body, "violates PodSecurity") {
		r.t.Fatalf("Pod Security is not enforced: %+v", unrestricted)
	}
}

func (r *release) installAndBootstrap() {
	secret := mustRun(r.t, exec.Command(harness.Binary, "cluster", "secret"))
	r.create(corePath+"/secrets", "{metadata: {name: coatcheck}, stringData: {cluster-secret: %q, admin-token: %q}}",
		secret, r.adminToken)
	notes := r.helm("install", "coatcheck", chartPath(), requiredValues,
		"--set=example.enabled=true,spread.podsHaveZoneLabel=true")
	r.await("the servers have found each other", func() bool {
		servers := r.listPods("server")
		return len(servers) == 3 && servers[0].daemon().state == containerRunning && len(r.listServers()) == 3
	})
	for name, p := range r.pods {
		if p.ready || len(p.containers) > 1 {
			r.t.Fatalf("%s is ready, or has started php-fpm, before the bootstrap", name)
		}
	}
	command := regexp.MustCompile(`kubectl exec -n ` + namespace + ` (\S+) -- (.* bootstrap .*)`).FindStringSubmatch(notes)
	if command == nil {
		r.t.Fatalf("the notes have no bootstrap command:\n%s", notes)
	}
	mustRun(r.t, r.pods[command[1]].daemon().command(strings.Fields(command[2])...))
	r.await("all pods are ready", func() bool { return r.areReady("server", 3) && r.areReady("example", 2) })
}

// runCLI runs the CLI in the first server's container.
func (r *release) runCLI(args ...string) string {
	r.t.Helper()
	return mustRun(r.t, r.pods["coatcheck-0"].daemon().command(append([]string{"coatcheck"}, args...)...))
}

type server struct {
	Name, Zone, State string
	Alive             bool
}

func (r *release) listServers() []server {
	var members struct{ Servers []server }
	harness.Must(r.t, json.Unmarshal([]byte(r.runCLI("members", "--json")), &members))
	return members.Servers
}

// checkZones checks that the members cover all zones, and that each reports the zone of its node.
func (r *release) checkZones() {
	zones := make(map[string]bool)
	for _, s := range r.listServers() {
		var node podObject // only its metadata is used
		r.get("/api/v1/nodes/"+r.pods[s.Name].Spec.NodeName, &node)
		if want := node.Metadata.Labels[zoneLabel]; s.Zone != want || s.State != "member" {
			r.t.Fatalf("got %+v, want a member in zone %s", s, want)
		}
		zones[s.Zone] = true
	}
	if len(zones) != 3 {
		r.t.Fatalf("the servers are in the zones %v, want all three", zones)
	}
}

func (r *release) checkAdminToken() {
	for name, p := range r.pods {
		for token, want := range map[string]int{"": http.StatusUnauthorized, r.adminToken: http.StatusOK} {
			if got := getStatus(r.t, "http://"+p.ip+":8132/metrics", token); got != want {
				r.t.Fatalf("/metrics of %s: got status %d, want %d", name, got, want)
			}
		}
	}
}

// awaitReplacement waits until the servers are ready, and none of the old pods is among them.
func (r *release) awaitReplacement(what string, old ...*pod) {
	r.t.Helper()
	isRunning := func(p *pod) bool { return r.pods[p.Metadata.Name] == p }
	r.await(what, func() bool { return r.areReady("server", 3) && !slices.ContainsFunc(old, isRunning) })
}

func (r *release) evictServer() {
	old := r.pods["coatcheck-1"]
	r.await("the budget allows one eviction", func() bool { return r.evict("coatcheck-1") == http.StatusCreated })
	if got := r.evict("coatcheck-2"); got != http.StatusTooManyRequests {
		r.t.Fatalf("second eviction: got status %d, want 429", got)
	}
	r.awaitReplacement("the evicted server is back with a new IP", old)
}

// updateDuringOutage starts a rolling update while a server is down. The StatefulSet controller
// deletes another one regardless, so only the preStop hook preserves the quorum.
func (r *release) updateDuringOutage() {
	old := r.listPods("server")
	crashed, first := old[0].daemon(), old[2].daemon()
	crashed.kill()
	r.await("the other servers are not safe to stop", func() bool {
		return getStatus(r.t, "http://"+old[2].ip+":8132/safe-to-stop", "") == http.StatusServiceUnavailable
	})
	r.upgrade(`server.config=log_format = "json"`)
	r.await("the update has begun", old[2].isTerminating)
	begun := time.Now()
	r.await("the hook has delayed the update", func() bool {
		if first.state != containerInHook {
			r.t.Fatal("a second server was stopped during the outage")
		}
		return time.Since(begun) > 3*time.Second
	})
	crashed.start()
	r.awaitReplacement("all servers are updated", old...)
	if log := r.pods["coatcheck-0"].daemon().process.Log(); !strings.HasPrefix(log, "{") {
		r.t.Fatalf("the new configuration was not applied:\n%s", log)
	}
}

func (r *release) upgrade(values string) {
	r.helm("upgrade", "coatcheck", chartPath(), "--reuse-values", "--set="+values)
}

func (r *release) replaceVolume() {
	old := r.pods["coatcheck-0"]
	old.daemon().kill()
	harness.Must(r.t, os.RemoveAll(r.claimPath("coatcheck-data-coatcheck-0")))
	r.mustSend(http.MethodDelete, corePath+"/pods/coatcheck-0", "")
	r.awaitReplacement("the server with an empty volume has recovered", old)
}

func (r *release) scaleUpAndDown() {
	old := r.listPods("server")
	r.upgrade("servers=4")
	r.await("the fourth server is running", func() bool { return r.areReady("server", 4) })
	r.runCLI("cluster", "add", "coatcheck-3")
	r.checkZones()
	r.runCLI("cluster", "remove", "coatcheck-3")
	r.upgrade("servers=3")
	r.await("the fourth server is gone", func() bool { return r.areReady("server", 3) })
	if !slices.Equal(r.listPods("server"), old) {
		r.t.Fatal("scaling has restarted other servers")
	}
}

// restartAllServers changes all addresses at once, so that only the Service can reunite the nodes.
func (r *release) restartAllServers() {
	old := r.listPods("server")
	for _, p := range old {
		p.daemon().kill()
		r.mustSend(http.MethodDelete, corePath+"/pods/"+p.Metadata.Name, "")
	}
	r.awaitReplacement("all servers are back with new IPs", old...)
	r.await("the agents have reconnected", func() bool {
		return !slices.ContainsFunc(r.listPods("example"), func(p *pod) bool { return !p.daemon().probe(p.daemon().StartupProbe) })
	})
}

// visitor increments a counter in one session, alternating between php-fpm pods.
type visitor struct {
	pools    []*demoserver.Handler
	session  string
	requests atomic.Int64
	stop     func()
}

// startVisitor sends requests until it is stopped. Any error or lost update fails the test.
func (r *release) startVisitor(pods []*pod) *visitor {
	writeFile(r.t, harness.Scripts+"/visit.php", `<?php
session_start() or exit('failed to start the session');
$n = $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
session_write_close() or exit('failed to write the session');
echo $n;`, 0o644)
	v := new(visitor)
	for _, p := range pods {
		pool, err := demoserver.Open(demoserver.Config{FPMAddress: p.ip + ":9000", Docroot: harness.Scripts})
		harness.Must(r.t, err)
		r.t.Cleanup(func() { pool.Close() })
		v.pools = append(v.pools, pool)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			if err := v.visit(); err != nil {
				r.t.Error(err)
				return
			}
		}
	})
	v.stop = func() {
		cancel()
		running.Wait()
	}
	r.t.Cleanup(v.stop)
	return v
}

func (v *visitor) visit() error {
	n := v.requests.Add(1)
	request := httptest.NewRequest(http.MethodGet, "/visit.php", nil)
	request.AddCookie(&http.Cookie{Name: "PHPSESSID", Value: v.session})
	recorder := httptest.NewRecorder()
	v.pools[int(n)%len(v.pools)].ServeHTTP(recorder, request)
	for _, cookie := range recorder.Result().Cookies() {
		v.session = cookie.Value
	}
	if got := recorder.Body.String(); got != fmt.Sprint(n) {
		return fmt.Errorf("request %d: got status %d and %q", n, recorder.Code, got)
	}
	return nil
}
