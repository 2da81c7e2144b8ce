package cli

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// walkCommands visits every runnable command.
func walkCommands(cmd *cobra.Command, visit func(*cobra.Command)) {
	if cmd.Runnable() {
		visit(cmd)
	}
	for _, sub := range cmd.Commands() {
		walkCommands(sub, visit)
	}
}

func TestCommands_HaveHelp(t *testing.T) {
	walkCommands(NewRoot(), func(cmd *cobra.Command) {
		if cmd.Short == "" || !strings.Contains(cmd.Example, "coatcheck ") {
			t.Errorf("%s: missing summary or example", cmd.CommandPath())
		}
		if strings.HasSuffix(cmd.Short, ".") {
			t.Errorf("%s: summary must not end with a period", cmd.CommandPath())
		}
	})
}

func TestRun_ShowsUsageWithUsageErrors(t *testing.T) {
	lines := map[string]int{
		"typo": exitUsage, "help typo": exitUsage, "help cluster typo": exitUsage, "completion typo": exitUsage,
		"ping typo": exitUsage, "ping --typo": exitUsage, "kv get": exitUsage,
		"lock run": exitRunUsage, "lock run --typo": exitRunUsage,
	}
	walkCommands(NewRoot(), func(cmd *cobra.Command) {
		if cmd.HasSubCommands() {
			lines[strings.TrimPrefix(cmd.CommandPath(), "coatcheck ")+" typo"] = exitUsage
		}
	})
	for line, want := range lines {
		var out, errOut strings.Builder
		code := Run(strings.Fields(line), nil, &out, &errOut)
		if code != want || out.Len() > 0 || !strings.Contains(errOut.String(), "\nUsage: coatcheck ") {
			t.Errorf("%s: exit code %d, output %.40q, errors %q; want %d and the usage", line, code, &out, &errOut, want)
		}
	}
}

func TestRun_NamesIntendedCommand(t *testing.T) {
	for line, intended := range map[string]string{
		"sessions list": "sessions", "locks list": "locks", "members list": "members",
		"cluster status": "members", "cluster status --json": "members", "cluster status --socket /run/other.sock": "members",
	} {
		code, _, errOut := runCLI(strings.Fields(line)...)
		if code != exitUsage || !strings.Contains(errOut, `use "coatcheck `+intended+`"`) {
			t.Errorf("%s: exit code %d, errors %q; want a usage error that names %s", line, code, errOut, intended)
		}
	}
}

func TestVersion_MatchesFlag(t *testing.T) {
	_, want, _ := runCLI("--version")
	if code, out, _ := runCLI("version"); code != exitOK || out != want {
		t.Errorf("exit code %d, output %q; want %q", code, out, want)
	}
}

func TestPrintStatus_AlignsRowsAndFormatsSizes(t *testing.T) {
	var out strings.Builder
	err := printStatus(&out, row{
		"labeled_bytes": int64(2048), "memory": int64(64 << 20), "memory_limit": int64(0), "uptime_ms": int64(1500),
		"near_cache": map[string]any{"invalidations": int64(2048), "size": int64(1 << 30)},
	})
	const want = `labeled_bytes             2.0 KiB
memory                    64 MiB
memory_limit              unlimited
near_cache.invalidations  2048
near_cache.size           1.0 GiB
uptime                    1.5 s
`
	if err != nil || out.String() != want {
		t.Errorf("error %v, output:\n%s\nwant:\n%s", err, &out, want)
	}
}

func TestRun_ShowsHelpOnRequest(t *testing.T) {
	for _, line := range []string{"help", "help cluster bootstrap", "help exit-codes", "cluster", "completion", "completion bash"} {
		var out, errOut strings.Builder
		if code := Run(strings.Fields(line), nil, &out, &errOut); code != exitOK || out.Len() == 0 {
			t.Errorf("%s: exit code %d, output %.40q, errors %q", line, code, &out, &errOut)
		}
	}
}

func TestExitError_ChildsExitCodeIsNoUsageError(t *testing.T) {
	if child := (&exitError{code: exitUsage}); child.isUsageError() {
		t.Error("lock run would print its usage if its command exits with 2")
	}
}

func TestHelp_GroupsEveryCommand(t *testing.T) {
	var out strings.Builder
	if code := Run([]string{"--help"}, nil, &out, &out); code != exitOK {
		t.Fatalf("exit code %d: %s", code, &out)
	}
	// Cobra lists commands without a group under these headings.
	for _, heading := range []string{"Available Commands:", "Additional Commands:"} {
		if strings.Contains(out.String(), heading) {
			t.Errorf("the commands under %q have no group:\n%s", heading, &out)
		}
	}
}

func TestCommands_SocketAndJSONFlags(t *testing.T) {
	const socket, json = 1, 2
	flags := map[string]int{ // unlisted commands need both flags
		"serve": socket, "import": socket, "lock run": socket, "journal check": json, "journal repair": json,
		"backup": socket, "restore": 0, "export": socket, "check-config": 0, "cluster init": 0, "cluster join": 0, "cluster token": 0, "lock": 0, "journal": 0,
		"cluster": 0, "cluster secret": 0, "cluster recover": 0, "version": 0,
	}
	walkCommands(NewRoot(), func(cmd *cobra.Command) {
		want, special := flags[strings.TrimPrefix(cmd.CommandPath(), "coatcheck ")]
		if !special {
			want = socket | json
		}
		if (cmd.Flag("socket") != nil) != (want&socket > 0) || (cmd.Flag("json") != nil) != (want&json > 0) {
			t.Errorf("%s: has --socket: %t, --json: %t", cmd.CommandPath(), cmd.Flag("socket") != nil, cmd.Flag("json") != nil)
		}
	})
}

const commandsPage = "../../../docs/commands.md"

func TestGeneratedDocs_Commands(t *testing.T) {
	var commands, codes strings.Builder
	walkCommands(NewRoot(), func(cmd *cobra.Command) {
		isOnlyGroup := cmd.HasSubCommands() && !strings.HasPrefix(cmd.Short, "List")
		if !isOnlyGroup && !cmd.Hidden {
			fmt.Fprintf(&commands, "* `%s`: %s\n", strings.TrimPrefix(cmd.CommandPath(), "coatcheck "), cmd.Short)
		}
	})
	check.Generated(t, commandsPage, "commands", commands.String())
	for _, e := range exitCodes {
		fmt.Fprintf(&codes, "* `%d`: %s\n", e.code, e.meaning)
	}
	check.Generated(t, commandsPage, "exit-codes", codes.String())
}

func TestSystemdUnit_NoRestartOnCorruption(t *testing.T) {
	unit, err := os.ReadFile("../../../tools/packaging/systemd/coatcheck.service")
	if want := fmt.Sprintf("\nRestartPreventExitStatus=%d\n", exitCorrupt); err != nil || !strings.Contains(string(unit), want) {
		t.Errorf("the unit lacks %q: %v", want, err)
	}
}

func TestDocs_MentionsOnlyExistingFlags(t *testing.T) {
	options := map[string]bool{"help": true}
	walkCommands(NewRoot(), func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) { options[f.Name] = true })
		cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) { options[f.Name] = true })
	})
	page, err := os.ReadFile(commandsPage)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("[ `]--([a-z-]+)").FindAllStringSubmatch(string(page), -1) {
		if !options[m[1]] {
			t.Errorf("docs/commands.md mentions unknown flag --%s", m[1])
		}
	}
}

func TestHelp_ShowsSwitchesWithoutValues(t *testing.T) {
	var out strings.Builder
	Run([]string{"lock", "run", "--help"}, nil, &out, &out)
	if help := out.String(); !strings.Contains(help, "--shared  ") || strings.Contains(help, "true|false") {
		t.Error(help)
	}
}
