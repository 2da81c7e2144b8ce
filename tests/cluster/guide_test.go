package cluster

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// guideBlocks returns the fenced code blocks of a section of a page in docs.
func guideBlocks(t *testing.T, page, heading string, want int) (blocks []string) {
	t.Helper()
	guide, err := os.ReadFile(filepath.Join(harness.Root, "docs", page))
	harness.Must(t, err)
	_, section, _ := strings.Cut(string(guide), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, match := range regexp.MustCompile("(?s)```\\w*\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) != want {
		t.Fatalf("section %q of %s has %d code blocks, want %d", heading, page, len(blocks), want)
	}
	return blocks
}

// guideHost is a host on which the package has been installed. Its paths and addresses are those of
// a node, and a shell function stands in for systemd.
type guideHost struct {
	*node
	localize *strings.Replacer
}

// newGuideHosts starts a standalone daemon on each node. The hosts are named web1, web2 and so on.
func newGuideHosts(t *testing.T, cl *cluster) (hosts []*guideHost) {
	for i, n := range cl.nodes {
		hosts = append(hosts, newGuideHost(t, n, fmt.Sprint("web", i+1)))
		n.callWithRetry("server.status")
	}
	return hosts
}

func newGuideHost(t *testing.T, n *node, name string) *guideHost {
	n.name = name
	loopback := n.address
	if n.netns != nil {
		loopback = "127.0.0.1"
	}
	h := &guideHost{node: n, localize: strings.NewReplacer(
		"/etc/coatcheck", n.Dir, "/var/lib/coatcheck", n.dataDir(), "127.0.0.1:", loopback+":", "10.0.0.", n.cluster.subnet+".",
		"chown coatcheck", fmt.Sprint("chown ", os.Getuid()), `socket_group = "coatcheck-clients"`, "",
	)}
	packaged, err := os.ReadFile(filepath.Join(harness.Root, "tools/packaging/coatcheck.toml"))
	harness.Must(t, err)
	harness.Must(t, os.WriteFile(h.Path("coatcheck.toml"), []byte(h.localize.Replace(string(packaged))), 0o644))
	h.serve()
	return h
}

// serve starts the daemon without waiting for it, like a reload of the unit.
func (h *guideHost) serve() {
	args := append(priorityCommand(), h.netnsCommand()...)
	args = append(args, cmp.Or(h.Binary, harness.Binary), "serve", "--config", h.Path("coatcheck.toml"), "--socket", h.Socket())
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = harness.Environment()
	h.Process = harness.StartProcess(h.cluster.t, h.Path("daemon.log"), cmd)
}

// command prepares a shell that runs commands of the guide on this host.
func (h *guideHost) command(commands string) *exec.Cmd {
	args := append(h.netnsCommand(), "bash", "-ec", h.localize.Replace(commands))
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = h.Dir
	cmd.Env = append(harness.Environment(), "COATCHECK_SOCKET="+h.Socket(), "COATCHECK_CONFIG="+h.Path("coatcheck.toml"),
		"PATH="+filepath.Dir(harness.Binary)+":"+os.Getenv("PATH"))
	return cmd
}

// startCommand runs one command of the guide in the background.
func (h *guideHost) startCommand(command string) *harness.Process {
	t := h.cluster.t
	return harness.StartProcess(t, filepath.Join(harness.NewDir(t), "command.log"), h.command("exec "+command))
}

// follow runs commands of the guide, and returns their output.
func (h *guideHost) follow(commands string) string {
	t := h.cluster.t
	t.Helper()
	systemctl := fmt.Sprintf(`systemctl() { test "$*" = "reload coatcheck"; coatcheck check-config %q; echo reloading; }`,
		h.Path("coatcheck.toml"))
	output, err := h.command(systemctl + "\n" + commands).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s\n%s", h, err, commands, output)
	}
	if strings.Contains(string(output), "reloading") {
		h.mustStop()
		h.serve()
	}
	return string(output)
}

// configure edits the configuration as a reader would: each setting of a TOML block replaces its line
// in the same table, which may be commented out. Other settings, and their tables, are added.
func (h *guideHost) configure(block string) {
	t := h.cluster.t
	t.Helper()
	content, err := os.ReadFile(h.Path("coatcheck.toml"))
	harness.Must(t, err)
	lines := strings.Split(string(content), "\n")
	settings := strings.Split(h.localize.Replace(block), "\n")
	for name, i := range locateSettings(settings) {
		if position, ok := locateSettings(lines)[name]; ok {
			lines[position] = settings[i]
			continue
		}
		table := name[:strings.Index(name, "]")+1]
		if table == "" {
			lines = slices.Insert(lines, 0, settings[i])
			continue
		}
		if !slices.Contains(lines, table) {
			lines = append(lines, table)
		}
		lines = slices.Insert(lines, slices.Index(lines, table)+1, settings[i])
	}
	harness.Must(t, os.WriteFile(h.Path("coatcheck.toml"), []byte(strings.Join(lines, "\n")), 0o644))
}

// configureServer is like configure, with this host's address in place of the first server's.
func (h *guideHost) configureServer(block string) {
	h.configure(strings.ReplaceAll(block, `= "10.0.0.1`, `= "`+h.address))
	h.configureName()
}

// configureName overrides the default, which is the hostname that the nodes share.
func (h *guideHost) configureName() {
	h.configure(fmt.Sprintf("[cluster]\nname = %q", h.name))
}

// locateSettings returns the index of each setting's line, by table and key.
func locateSettings(lines []string) map[string]int {
	positions := make(map[string]int)
	table := ""
	for i, line := range lines {
		line = strings.TrimPrefix(line, "#")
		if strings.HasPrefix(line, "[") {
			table = line
		} else if key, _, ok := strings.Cut(line, " = "); ok {
			positions[table+key] = i
		}
	}
	return positions
}

func (h *guideHost) copyFrom(other *guideHost, names ...string) {
	for _, name := range names {
		if h != other {
			h.follow(fmt.Sprintf("cp -p %q .", other.Path(name)))
		}
	}
}

func TestGuide_SetsUpClusterAndCertificatesOnPackagedConfiguration(t *testing.T) {
	check.Slow(t)
	t.Parallel()
	check.RequireProgram(t, "openssl")
	cl := newCluster(t, config{agents: 1})
	hosts := newGuideHosts(t, cl)
	first, agent := hosts[0], hosts[3]

	steps := guideBlocks(t, "cluster.md", "Set up by hand", 5)
	health := guideBlocks(t, "cluster.md", "Health endpoints", 2)
	first.follow(steps[0])
	for _, h := range hosts[:3] {
		h.copyFrom(first, "cluster.secret")
		h.configureServer(health[0] + steps[1])
		h.follow(steps[2])
	}
	for line := range strings.Lines(steps[3]) {
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			hosts[2].follow(command) // it has only just been started
		}
	}
	if got := first.follow(health[1]); !strings.Contains(got, "ready") {
		t.Errorf("the health check returned %q", got)
	}
	agent.copyFrom(first, "cluster.secret")
	agent.configure(steps[4])
	agent.configureName()
	agent.follow(steps[2])
	agent.callWithRetry("kv.set", "key", "k", "value", "v")

	steps = guideBlocks(t, "cluster.md", "Certificates", 6)
	first.follow(steps[0])
	for _, h := range hosts {
		first.follow(strings.ReplaceAll(steps[1], "web1", h.name))
		h.copyFrom(first, "ca.pem", h.name+".pem", h.name+"-key.pem")
	}
	for _, round := range []struct{ settings, commands string }{
		{settings: steps[2], commands: steps[3]},
		{settings: steps[4], commands: steps[5]},
		{settings: strings.ReplaceAll(steps[4], "present", "require"), commands: steps[5]},
	} {
		for _, h := range hosts {
			h.configure(strings.ReplaceAll(round.settings, "web1", h.name))
			h.follow(strings.ReplaceAll(round.commands, "web1", h.name))
			// The nodes that have taken the step work with those that have not.
			h.callWithRetry("kv.get", "key", "k")
			agent.awaitCLI("0 leaderless, 0 under-replicated", "members")
		}
	}
	for _, h := range hosts {
		if strings.Contains(h.Log(), "certificate signed by unknown authority") {
			t.Errorf("%s rejected a peer:\n%s", h, h.Tail())
		}
	}
	agent.follow(`sed -i '/^tls_/d' /etc/coatcheck/coatcheck.toml; systemctl reload coatcheck`)
	agent.AwaitLog("use cluster.tls_mode to introduce certificates")
}
