package loglimit

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWrap_SuppressesPerMessageAndTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		log := Wrap(slog.New(slog.NewTextHandler(&b, nil)).With("socket", "s"))
		write := func() {
			for range 100 {
				log.Warn("refused", "tenant", "a", "pid", 1)
				log.With("pid", 2).Warn("refused", "tenant", "b")
				log.Warn("closed")
			}
		}
		for _, wantSuffix := range []string{"suppressed=0\n", "suppressed=99\n"} {
			b.Reset()
			write()
			output := b.String()
			if strings.Count(output, "\n") != 3 || strings.Count(output, "socket=s") != 3 || strings.Count(output, wantSuffix) != 3 {
				t.Errorf("want one line per message and tenant with %s, got\n%s", wantSuffix, output)
			}
			time.Sleep(logInterval)
		}
	})
}
