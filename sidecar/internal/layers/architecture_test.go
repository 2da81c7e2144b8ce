package layers

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestArchitectureDoc_ReferencesExistingFunctions(t *testing.T) {
	page, err := os.ReadFile("../../../docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	quoted := regexp.MustCompile("`([^`]+)`")
	references := 0
	for row := range strings.Lines(string(page)) {
		cells := strings.Split(row, "|")
		if len(cells) != 5 || !strings.Contains(cells[2], "`") {
			continue
		}
		path := quoted.FindStringSubmatch(cells[2])[1]
		code, err := os.ReadFile("../../../" + path)
		if err != nil {
			t.Errorf("%s: %v", strings.TrimSpace(cells[1]), err)
			continue
		}
		for _, name := range quoted.FindAllStringSubmatch(cells[3], -1) {
			references++
			declaration := regexp.MustCompile(`(?m)^(func (\([^)]*\) )?|bool )?` + name[1] + `\(`)
			if !declaration.Match(code) {
				t.Errorf("%s has no function %s", path, name[1])
			}
		}
	}
	if references < 20 {
		t.Errorf("found only %d function references; update this test if the table format changed", references)
	}
}
