package docs

import (
	"regexp"
	"strings"
	"testing"
)

const clusterRunbook = "docs/guides/cluster-runbook.md"

func TestRunbook_ExplainsEverySymptom(t *testing.T) {
	parts := regexp.MustCompile(`(?s)\*\*What you see\*\*.+\*\*What it means\*\*.+\*\*What to run\*\*`)
	_, sections, _ := strings.Cut(readFile(t, clusterRunbook), "\n## ")
	for section := range strings.SplitSeq(sections, "\n## ") {
		if !parts.MatchString(section) {
			t.Errorf("%s: a section does not match %s:\n%s", clusterRunbook, parts, section)
		}
	}
}

// The doctor package checks the quotes of its findings.
func TestRunbook_QuotesExistingMessagesAndAlerts(t *testing.T) {
	runbook := readFile(t, clusterRunbook)
	sources := readSources(t, "sidecar", ".go")
	for message := range findMatches(t, `(?m)^\* (?:Log|PHP): `+codeSpanPattern, runbook, 6) {
		if !strings.Contains(sources, message) {
			t.Errorf("%s: stale message %q", clusterRunbook, message)
		}
	}
	alerts := findMatches(t, `alert: (\w+)`, readFile(t, "docs/monitoring/alerts.yml"), 10)
	for name := range findMatches(t, "`(Coatcheck\\w+)`", runbook, 8) {
		if !alerts[name] {
			t.Errorf("%s: unknown alert %s", clusterRunbook, name)
		}
	}
}
