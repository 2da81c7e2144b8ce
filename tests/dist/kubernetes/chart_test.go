//go:build kubernetes

package kubernetes

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const requiredValues = "--set=secretName=coatcheck,image=test/coatcheck,example.image=test/php-fpm"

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

func TestChart_SetsOrOmitsIDs(t *testing.T) {
	const allPods = "example.enabled=true,offline.args={restore,-},"
	for values, want := range map[string][]string{
		"runAsUser=null,fsGroup=null,example.runAsUser=null": nil,
		"runAsUser=1000680000,fsGroup=7,example.runAsUser=82": {
			"fsGroup: 7", "runAsGroup: 1000680000", "runAsGroup: 82", "runAsUser: 1000680000", "runAsUser: 82",
		},
	} {
		manifests := mustRun(t, renderChart("1.35.0", allPods+values))
		ids := regexp.MustCompile(`(runAsUser|runAsGroup|fsGroup):.*`).FindAllString(manifests, -1)
		slices.Sort(ids)
		if got := slices.Compact(ids); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", values, got, want)
		}
	}
}

// TestRelease_IsAcceptedAndScheduled is a single scenario, because a control plane is slow to start.
func TestRelease_IsAcceptedAndScheduled(t *testing.T) {
	c := startControlPlane(t, "statefulset,deployment,replicaset,persistentvolume-binder")
	// Without the zone constraint, the scheduler would use zone a more than once.
	for i, zone := range []string{"a", "a", "a", "a", "b", "c"} {
		c.addNode(fmt.Sprint("node-", i), zone)
	}
	c.validateManifests()

	notes := c.helm("install", "coatcheck", chartPath(), requiredValues,
		"--set=example.enabled=true,spread.podsHaveZoneLabel=true")
	const bootstrap = "kubectl exec -n " + namespace + " coatcheck-0 -- coatcheck cluster bootstrap coatcheck-0 coatcheck-1 coatcheck-2"
	if !strings.Contains(notes, bootstrap) {
		t.Errorf("the notes have no bootstrap command:\n%s", notes)
	}

	var zones []string
	for _, server := range c.awaitScheduledPods("server", 3) {
		zones = append(zones, server.Metadata.Labels[zoneLabel])
		t.Run(server.Metadata.Name, func(t *testing.T) { checkDaemon(t, server) })
	}
	slices.Sort(zones)
	if !slices.Equal(zones, []string{"a", "b", "c"}) {
		t.Errorf("the servers are in the zones %v, want all three", zones)
	}
	for _, agent := range c.awaitScheduledPods("example", 2) {
		t.Run("agent", func(t *testing.T) { checkDaemon(t, agent) })
	}
}

// validateManifests submits the manifests with strict field validation, with all options set.
func (c *controlPlane) validateManifests() {
	const query = "?dryRun=All&fieldValidation=Strict"
	paths := map[string]string{
		"ConfigMap": corePath + "/configmaps", "Service": corePath + "/services",
		"Pod": corePath + "/pods", "PersistentVolumeClaim": corePath + "/persistentvolumeclaims",
		"StatefulSet": appsPath + "/statefulsets", "Deployment": appsPath + "/deployments",
		"PodDisruptionBudget": "/apis/policy/v1/namespaces/" + namespace + "/poddisruptionbudgets",
	}
	for _, values := range []string{
		"servers=1,replicas=1,spread.nodes=false,spread.zones=false,offline.args={restore,-}",
		"runAsUser=null,fsGroup=null,example.enabled=true,example.runAsUser=null,example.agentProbes=false," +
			"offline.args={restore,-},offline.server=0,offline.createClaim=true",
		"servers=6,replicas=5,example.enabled=true,imagePullSecrets[0].name=pull,server.storage.className=fast," +
			"server.podAnnotations.a=b,server.priorityClassName=high,server.nodeSelector.a=b,server.tolerations[0].operator=Exists",
	} {
		for _, manifest := range strings.Split(mustRun(c.t, renderChart("1.35.0", values)), "---\n")[1:] {
			kind := regexp.MustCompile(`(?m)^kind: (\w+)`).FindStringSubmatch(manifest)[1]
			c.mustSend(http.MethodPost, paths[kind]+query, manifest)
		}
	}
	unrestricted := c.send(http.MethodPost, corePath+"/pods"+query,
		"{metadata: {name: root}, spec: {containers: [{name: root, image: root}]}}")
	if !strings.Contains(unrestricted.body, "violates PodSecurity") {
		c.t.Fatalf("Pod Security is not enforced: %+v", unrestricted)
	}
}

// checkDaemon starts the daemon with the environment of its container, and checks its admin endpoint.
func checkDaemon(t *testing.T, p pod) {
	t.Helper()
	containers := slices.Concat(p.Spec.InitContainers, p.Spec.Containers)
	i := slices.IndexFunc(containers, func(c container) bool { return c.Name == "coatcheck" })
	if i < 0 {
		t.Fatalf("%s has no coatcheck container", p.Metadata.Name)
	}
	dir := harness.NewDir(t)
	secret := mustRun(t, exec.Command(harness.Binary, "cluster", "secret"))
	writeFile(t, dir+"/cluster-secret", secret, 0o440)
	adminToken := rand.Text()
	writeFile(t, dir+"/admin-token", adminToken, 0o440)
	writeFile(t, dir+"/coatcheck.toml", "", 0o644)
	fields := map[string]string{
		"metadata.name":                        p.Metadata.Name,
		"metadata.labels['" + zoneLabel + "']": p.Metadata.Labels[zoneLabel],
	}
	expand := strings.NewReplacer("$(POD_IP)", hostIP, "/etc/coatcheck/secret", dir, "/var/lib/coatcheck", dir)

	cmd := exec.Command(harness.Binary, "serve", "--config", dir+"/coatcheck.toml")
	cmd.Env = []string{"COATCHECK_SOCKET=" + dir + "/coatcheck.sock"}
	for _, variable := range containers[i].Env {
		value := cmp.Or(variable.Value, fields[variable.ValueFrom.FieldRef.FieldPath])
		cmd.Env = append(cmd.Env, variable.Name+"="+expand.Replace(value))
	}
	daemon := harness.StartProcess(t, dir+"/log", cmd)
	await(t, "the daemon is healthy", func() (bool, string) {
		return getAdminStatus(t, "/healthz", "") == http.StatusOK, daemon.Tail()
	})
	if strings.Contains(daemon.Log(), "unknown") {
		t.Errorf("the environment has an unknown setting:\n%s", daemon.Log())
	}
	if got := getAdminStatus(t, "/readyz", ""); got != http.StatusServiceUnavailable {
		t.Errorf("/readyz before the bootstrap: got status %d, want 503", got)
	}
	for token, want := range map[string]int{"": http.StatusUnauthorized, adminToken: http.StatusOK} {
		if got := getAdminStatus(t, "/metrics", token); got != want {
			t.Errorf("/metrics: got status %d, want %d", got, want)
		}
	}
}

// getAdminStatus returns the HTTP status of the daemon's admin endpoint, or 0 if it is unreachable.
func getAdminStatus(t *testing.T, path, token string) int {
	t.Helper()
	request, err := http.NewRequest(http.MethodGet, "http://"+hostIP+":8132"+path, nil)
	harness.Must(t, err)
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{Timeout: harness.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	return response.StatusCode
}
