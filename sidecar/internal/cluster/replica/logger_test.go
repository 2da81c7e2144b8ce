package replica

import (
	"regexp"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestRaftLogger_LogsEventsAtDebugLevel(t *testing.T) {
	log, lines := check.NewLog()
	engine := &Engine{cfg: Config{Log: log}}
	logger := engine.newRaftLogger(3)
	logger.Infof("%x became leader at term %d", 1, 2)
	logger.Error("failure")
	want := regexp.MustCompile(`level=DEBUG .* group=3 .*1 became leader at term 2"\n.*level=WARN .* error=failure\n`)
	if !want.MatchString(lines.String()) {
		t.Errorf("the log does not match %s:\n%s", want, lines)
	}
}
