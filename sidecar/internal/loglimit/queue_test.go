package loglimit

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestQueue_ReplacesOldestRecordsWithTheirCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const excess = 7
		reader, writer := io.Pipe()
		q := NewQueue(writer, slog.New(slog.NewTextHandler(writer, nil)))
		fmt.Fprintln(q, "first")
		synctest.Wait() // the write has stalled
		var want strings.Builder
		for i := range maxQueuedRecords + excess {
			fmt.Fprintln(q, i)
			if i >= excess {
				fmt.Fprintln(&want, i)
			}
		}
		if got := q.Dropped(); got != excess {
			t.Errorf("dropped %d records, want %d", got, excess)
		}
		go func() {
			q.Close(time.Hour)
			writer.Close()
		}()
		log, err := io.ReadAll(reader)
		check.Must(t, err)
		before, after, _ := strings.Cut(string(log), fmt.Sprintf(" records=%d\n", excess))
		if !strings.HasPrefix(before, "first\n") || after != want.String() {
			t.Errorf("want the first record, the count and the newest records:\n%s", log)
		}
	})
}

func TestQueue_CloseGivesUpOnStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, writer := io.Pipe()
		defer reader.Close()
		q := NewQueue(writer, slog.New(slog.DiscardHandler))
		fmt.Fprintln(q, "unread")
		start := time.Now()
		q.Close(time.Second)
		if elapsed := time.Since(start); elapsed != time.Second {
			t.Errorf("Close returned after %s, want 1s", elapsed)
		}
	})
}
