package differential

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

const (
	maxConcurrentRequests = 3
	stepsPerScript        = 50
	defaultSeedCount      = 60
)

// Operations for requests with and without an active session. Duplicates increase the weight.
var (
	activeOperations = []string{
		"write", "write", "write", "write", "write", "unset", "clear", "read", "reset",
		"regenerate true", "regenerate false", "destroy", "close", "close", "abort",
		"exit", "exit", "fatal", "throw",
	}
	closedOperations = []string{
		"start", "start", "start", "start", "start", "read_and_close", "write", "exit",
	}
)

// expectation is a step of a script and its outcome with the files handler.
type expectation struct{ step, outcome string }

// generator builds a random script while running it against the files handler. The script depends
// only on the seed.
type generator struct {
	*browser
	random  *rand.Rand
	exempt  []difference
	script  []expectation
	running []string // names of the requests that have not ended

	// orphaned holds the requests whose session was removed while they waited for it.
	orphaned map[*request]bool
}

func generateScript(reference *browser, seed uint64, exempt []difference) []expectation {
	g := &generator{
		browser: reference, random: rand.New(rand.NewPCG(seed, 0)),
		exempt: exempt, orphaned: make(map[*request]bool),
	}
	if g.random.IntN(4) > 0 { // a returning visitor
		for _, operation := range []string{"start", "write a 0", "exit"} {
			g.addStep("first", operation)
		}
	}
	for len(g.script) < stepsPerScript {
		g.addRandomStep()
	}
	for len(g.running) > 0 {
		if name := g.choose(g.running); !g.request(name).blocked {
			g.addStep(name, "exit")
		}
	}
	for _, id := range slices.Clone(g.ids) { // compare what is finally stored
		g.addStep("last", "use "+g.alias(id))
		if g.allows(g.request("last"), "read_and_close") {
			g.addStep("last", "read_and_close")
		}
	}
	g.addStep("last", "exit")
	return g.script
}

func (g *generator) choose(options []string) string { return options[g.random.IntN(len(options))] }

func (g *generator) addRandomStep() {
	slot := g.random.IntN(maxConcurrentRequests)
	if slot >= len(g.running) {
		name := fmt.Sprint("r", len(g.requests))
		g.running = append(g.running, name)
		g.addStep(name, "read")
		return
	}
	name := g.running[slot]
	r := g.request(name)
	operations := closedOperations
	if r.last.Active {
		operations = activeOperations
	}
	operation := g.choose(operations)
	if operation == "write" || operation == "unset" {
		operation = fmt.Sprint(operation, " ", g.choose([]string{"a", "b", "c"}), " ", len(g.script))
	}
	if !r.blocked && g.allows(r, operation) {
		g.addStep(name, operation)
	}
}

// allows reports whether an operation must behave as with files. Only an intended difference can
// exempt it.
func (g *generator) allows(r *request, operation string) bool {
	return !slices.ContainsFunc(g.exempt, func(d difference) bool {
		return d.applies != nil && d.applies(g, r, operation)
	})
}

func opensSession(operation string) bool {
	return operation == "start" || operation == "read_and_close"
}

func destroysSession(operation string) bool {
	return operation == "destroy" || operation == "regenerate true"
}

func acquiresLock(operation string) bool { return opensSession(operation) || operation == "reset" }

// sessionID returns the ID of the session that the request has open or would open.
func (r *request) sessionID() string { return cmp.Or(r.last.ID, r.cookie) }

// hasWaiter reports whether a request is blocked on the session.
func (g *generator) hasWaiter(id string) bool {
	return slices.ContainsFunc(g.running, func(name string) bool {
		return g.request(name).blocked && g.request(name).sessionID() == id
	})
}

// hasHolder reports whether a request holds the lock of the session.
func (g *generator) hasHolder(id string) bool {
	return slices.ContainsFunc(g.running, func(name string) bool {
		r := g.request(name)
		return r.last.Active && r.last.ID == id && !g.orphaned[r]
	})
}

// addStep runs an operation, and then resumes the requests that it has unblocked.
func (g *generator) addStep(name, operation string) {
	r := g.request(name)
	step := name + " " + operation
	var outcome string
	if opensSession(operation) {
		outcome = g.execute(step + " &")
	} else {
		outcome = g.execute(step)
	}
	if r.blocked {
		g.script = append(g.script, expectation{step + " &", outcome})
		return
	}
	g.script = append(g.script, expectation{step, outcome})
	if !r.last.Active || operation == "reset" || strings.HasPrefix(operation, "regenerate") {
		delete(g.orphaned, r)
	}
	if endsRequest(operation) {
		g.running = slices.DeleteFunc(g.running, func(other string) bool { return other == name })
	}
	for _, other := range g.running {
		if waiter := g.request(other); waiter.blocked && !g.awaitBlockedOrDone(waiter) {
			g.resume(other, destroysSession(operation))
		}
	}
}

// resume records that a waiter has acquired its lock.
func (g *generator) resume(name string, wasDestroyed bool) {
	r := g.request(name)
	outcome := g.execute(name + " resume")
	g.orphaned[r] = wasDestroyed && r.last.Active
	g.script = append(g.script, expectation{name + " resume", outcome})
}

func uintFromEnv(t *testing.T, name string, fallback uint64) uint64 {
	if os.Getenv(name) == "" {
		return fallback
	}
	value, err := strconv.ParseUint(os.Getenv(name), 10, 64)
	harness.Must(t, err)
	return value
}

// startDeployments starts the files handler, and each coatcheck handler on one node and on three:
// a server and two agents.
func startDeployments(t *testing.T) (reference *deployment, candidates []*deployment) {
	php := harness.PoolConfig{Workers: 4, Ini: []string{"session.save_path=" + newSharedDir(t)}}
	reference = &deployment{name: "files", pools: []*harness.Pool{startPool(t, files, nil, php)}}
	standalone := []*harness.Daemon{harness.StartDaemon(t, daemonSettings)}
	cluster := harness.StartCluster(t, daemonSettings)
	clustered := []*harness.Daemon{cluster.StartAgent("socket_mode = '0666'\n"), cluster.StartAgent(daemonSettings), cluster.Servers[0]}
	for _, nodes := range [][]*harness.Daemon{standalone, clustered} {
		for _, h := range []handler{extension, composer} {
			site := &deployment{name: fmt.Sprint(h, "-", len(nodes)), nodes: nodes}
			for _, node := range nodes {
				site.pools = append(site.pools, startPool(t, h, node, php))
			}
			candidates = append(candidates, site)
		}
	}
	return reference, candidates
}

func TestGeneratedScripts(t *testing.T) {
	t.Parallel()
	reference, candidates := startDeployments(t)
	runGeneratedScripts(t, reference, candidates, differences)
}

// runGeneratedScripts runs COATCHECK_TEST_SEEDS scripts, starting at COATCHECK_TEST_SEED. Odd
// seeds use strict mode.
func runGeneratedScripts(t *testing.T, reference *deployment, candidates []*deployment, exempt []difference) {
	first := uintFromEnv(t, "COATCHECK_TEST_SEED", 0)
	count := uint64(defaultSeedCount)
	if testing.Short() {
		count /= 15
	}
	count = uintFromEnv(t, "COATCHECK_TEST_SEEDS", count)
	executed := make(map[string]int)
	scripts := 0
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			scripts++
			strict := seed%2 == 1
			script := generateScript(newBrowser(t, reference, strict), seed, exempt)
			for _, e := range script {
				executed[strings.Fields(e.step)[1]]++
			}
			for _, site := range candidates {
				t.Run(site.name, func(t *testing.T) {
					b := newBrowser(t, site, strict)
					for _, e := range script {
						if got := b.execute(e.step); got != e.outcome {
							t.Fatalf("%s: got %q, but files gives %q", e.step, got, e.outcome)
						}
					}
				})
			}
		})
	}
	t.Logf("steps by operation: %v", executed)
	if scripts < defaultSeedCount {
		return // too few scripts were selected to expect every operation
	}
	for _, operation := range slices.Concat(activeOperations, closedOperations, []string{"resume"}) {
		if executed[strings.Fields(operation)[0]] == 0 {
			t.Errorf("no script contains %s", operation)
		}
	}
}
