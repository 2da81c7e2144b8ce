// Package docs compares the documents with the source: what an operator can see is explained, and
// what is explained is there.
package docs

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const root = "../../"

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(root + path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// source returns the text of all files under dir whose names end with one of the endings. Tests are
// left out.
func source(t *testing.T, dir string, endings ...string) string {
	t.Helper()
	var all strings.Builder
	err := filepath.WalkDir(root+dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || strings.HasSuffix(path, "_test.go") {
			return err
		}
		if entry.IsDir() && (entry.Name() == "tests" || entry.Name() == "build-tree") {
			return fs.SkipDir
		}
		for _, ending := range endings {
			if strings.HasSuffix(path, ending) {
				text, err := os.ReadFile(path)
				all.Write(text)
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

// found returns the first group of each match, once.
func found(t *testing.T, expression, text string, least int) map[string]bool {
	t.Helper()
	all := make(map[string]bool)
	for _, m := range regexp.MustCompile(expression).FindAllStringSubmatch(text, -1) {
		all[m[1]] = true
	}
	if len(all) < least {
		t.Errorf("%s finds only %d texts", expression, len(all))
	}
	return all
}

func TestEveryLineOfTheLogIsExplained(t *testing.T) {
	daemon, page := source(t, "sidecar", ".go"), read(t, "docs/guides/troubleshooting.md")
	for line := range found(t, `[lL]og\.(?:Warn|Error)\("([^"]+)"`, daemon, 30) {
		if !strings.Contains(page, "`"+line+"`") {
			t.Errorf("docs/guides/troubleshooting.md does not explain the log line %q", line)
		}
	}
	_, page, _ = strings.Cut(page, "## Daemon log messages")
	for cell := range found(t, "(?m)^\\| (`[^|]+`) \\|", page, 40) {
		for line := range found(t, "`([^`]+)`", cell, 1) {
			if !strings.Contains(daemon, `"`+line+`"`) {
				t.Errorf("docs/guides/troubleshooting.md explains %q, which the daemon does not log", line)
			}
		}
	}
}

// edges are cut off a text before it is compared.
const edges = ` :;("),`

// sentences returns the texts of a C file that can be part of a warning, without their variable
// parts.
func sentences(c string) (all []string) {
	c = regexp.MustCompile(`(?s)/\*.*?\*/`).ReplaceAllString(c, "")
	c = regexp.MustCompile(`(?m)^#.*$`).ReplaceAllString(c, "")
	for _, m := range regexp.MustCompile(`(?:"(?:[^"\\\n]|\\.)*"\s*)+`).FindAllString(c, -1) {
		text := ""
		for _, part := range regexp.MustCompile(`"((?:[^"\\\n]|\\.)*)"`).FindAllStringSubmatch(m, -1) {
			text += part[1]
		}
		text = strings.ReplaceAll(text, `\"`, `"`)
		for _, fixed := range regexp.MustCompile(`%[-.*0-9]*(?:z?u|[a-z])|%$|\\x[0-9A-F]{2}`).Split(text, -1) {
			if fixed = strings.Trim(fixed, edges); strings.Count(fixed, " ") >= 2 {
				all = append(all, fixed)
			}
		}
	}
	return all
}

func TestEveryWarningOfPHPIsExplained(t *testing.T) {
	page, count := read(t, "docs/guides/troubleshooting.md"), 0
	var all strings.Builder
	for _, file := range []string{"session.c", "session_client.c", "client.c", "connection.c", "settings.c", "error.c", "message.c"} {
		for _, sentence := range sentences(read(t, "phpext-shim/"+file)) {
			all.WriteString(sentence + "\n")
			if count++; !strings.Contains(page, sentence) {
				t.Errorf("docs/guides/troubleshooting.md does not explain %q of %s", sentence, file)
			}
		}
	}
	if count < 40 {
		t.Errorf("%d sentences were found", count)
	}
	_, page, _ = strings.Cut(page, "### Connection errors")
	page, _, _ = strings.Cut(page, "## Daemon log messages")
	said := all.String() + source(t, "phpext-shim", ".c") + source(t, "sidecar", ".go")
	for cell := range found(t, "(?m)^\\| (`[^|]+`)", page, 25) {
		for text := range found(t, "`([^`]+)`", cell, 1) {
			for part := range strings.SplitSeq(text, "…") {
				if part = strings.Trim(part, edges); strings.Count(part, " ") >= 2 && !strings.Contains(said, part) {
					t.Errorf("docs/guides/troubleshooting.md explains %q, which PHP does not say", part)
				}
			}
		}
	}
}

func TestEverySettingOfPHPIsInTheExample(t *testing.T) {
	example := read(t, "php.ini.example")
	known := found(t, `(?:COAT_INI|STD_PHP_INI_BOOLEAN)\("(?:coatcheck\.)?([a-z_]+)"`, read(t, "phpext-shim/coatcheck.c"), 8)
	for name := range known {
		if !regexp.MustCompile(`(?m)^;?coatcheck\.` + name + ` = `).MatchString(example) {
			t.Errorf("php.ini.example lacks coatcheck.%s", name)
		}
	}
	for name := range found(t, `(?m)^;?coatcheck\.([a-z_]+) = `, example, 8) {
		if !known[name] {
			t.Errorf("php.ini.example has coatcheck.%s, which there is not", name)
		}
	}
}

// metrics returns the names of all metrics of the daemon, with those of their series.
func metrics(t *testing.T) (declared, series map[string]bool) {
	daemon := source(t, "sidecar", ".go")
	declared, series = found(t, `"(coatcheck_[a-z_]*[a-z])"`, daemon, 40), make(map[string]bool)
	delete(declared, "coatcheck_version") // a field of INFO in the Redis protocol
	for name := range declared {
		for _, suffix := range []string{"", "_bucket", "_sum", "_count"} {
			series[name+suffix] = true
		}
	}
	return declared, series
}

func TestEveryMetricIsExplained(t *testing.T) {
	declared, series := metrics(t)
	page := read(t, "docs/monitoring/README.md")
	for name := range declared {
		if !strings.Contains(page, "`"+name+"`") {
			t.Errorf("docs/monitoring/README.md does not explain %s", name)
		}
	}
	for _, path := range []string{"README.md", "alerts.yml", "dashboard.json"} {
		for name := range found(t, `\b(coatcheck_[a-z_]+)`, read(t, "docs/monitoring/"+path), 15) {
			if !series[name] {
				t.Errorf("docs/monitoring/%s names %s, which there is not", path, name)
			}
		}
	}
}

func TestAlertsAndDashboardAreWhole(t *testing.T) {
	var rules struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations struct{ Summary, Description string }
			}
		}
	}
	if err := yaml.Unmarshal([]byte(read(t, "docs/monitoring/alerts.yml")), &rules); err != nil || len(rules.Groups) != 1 || len(rules.Groups[0].Rules) < 10 {
		t.Fatalf("alerts.yml: %v, %+v", err, rules)
	}
	for _, r := range rules.Groups[0].Rules {
		if r.Alert == "" || r.Expr == "" || r.Annotations.Summary == "" || r.Annotations.Description == "" {
			t.Errorf("alerts.yml: this rule lacks something: %+v", r)
		}
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(read(t, "docs/monitoring/dashboard.json")), &dashboard); err != nil || len(dashboard.Panels) < 10 {
		t.Fatalf("dashboard.json: %v, %d panels", err, len(dashboard.Panels))
	}
}

// TestEveryTestThatTheThreatModelNamesIsThere: the threat model names a test for each defence.
func TestEveryTestThatTheThreatModelNamesIsThere(t *testing.T) {
	there := make(map[string]bool)
	for _, dir := range []string{"sidecar", "tests", "phpext-shim/tests"} {
		err := filepath.WalkDir(root+dir, func(path string, _ fs.DirEntry, err error) error {
			there[filepath.Base(path)] = true
			if err != nil || !strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for _, m := range regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)[A-Za-z0-9_]+)\(`).FindAllSubmatch(text, -1) {
				there[string(m[1])] = true
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for name := range found(t, "`((?:Test|Fuzz)[A-Za-z0-9_]+|[a-z_]+\\.phpt)`", read(t, "docs/guides/security.md"), 30) {
		if !there[name] {
			t.Errorf("docs/guides/security.md names %s, which is not there", name)
		}
	}
}

// TestLinksLeadSomewhere checks the files that the documents link to, and the headings within them.
func TestLinksLeadSomewhere(t *testing.T) {
	pages, err := filepath.Glob(root + "docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	more, _ := filepath.Glob(root + "docs/*/*.md")
	packages, _ := filepath.Glob(root + "composer/*/*.md")
	more = append(more, packages...)
	top, _ := filepath.Glob(root + "*.md")
	for _, page := range append(append(pages, more...), top...) {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`\]\(([^)#:\s]*)(?:#([^)\s]+))?\)`).FindAllStringSubmatch(string(text), -1) {
			target := page
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(page), m[1])
			}
			there, err := os.ReadFile(target)
			if info, statErr := os.Stat(target); statErr != nil {
				t.Errorf("%s links to %s, which is not there", page, m[1])
			} else if m[2] != "" && (info.IsDir() || err != nil || !hasHeading(string(there), m[2])) {
				t.Errorf("%s links to the heading %s#%s, which is not there", page, m[1], m[2])
			}
		}
	}
}

// hasHeading reports whether a page has the heading that a link calls by its anchor.
func hasHeading(page, anchor string) bool {
	for _, m := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(page, -1) {
		heading := regexp.MustCompile(`[^\p{L}\p{N} _-]`).ReplaceAllString(strings.ToLower(m[1]), "")
		if strings.ReplaceAll(heading, " ", "-") == anchor {
			return true
		}
	}
	return false
}
