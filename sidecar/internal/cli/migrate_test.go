package cli

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgressPrinter_LogsOnlyLongPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		printProgress := newProgressPrinter(&log)
		for _, sessions := range []int{12, 3, 3, 3} {
			for n := range sessions {
				printProgress(n + 1)
				time.Sleep(time.Second)
			}
		}
		if want := "6 sessions so far\n11 sessions so far\n"; log.String() != want {
			t.Errorf("log = %q, want %q", log.String(), want)
		}
	})
}
