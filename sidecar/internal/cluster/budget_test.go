package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func setOfSize(size int) command.Command { return &command.Set{Value: make([]byte, size)} }

func TestBudget_BulkWritesWaitOnlyForTheirKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leader, otherLeader = 1, 2
		ex := &Executor{runtime: systemRuntime{}}
		mustAdmit := func(leader uint64, c command.Command) (release func()) {
			t.Helper()
			release, err := ex.awaitBudget(t.Context(), leader, c)
			if err != nil {
				t.Fatal(err)
			}
			return release
		}
		huge, medium := setOfSize(2*largeBudgetBytes), setOfSize(mediumBudgetBytes*3/4)
		releaseHuge := mustAdmit(leader, huge)
		mustAdmit(otherLeader, huge)
		mustAdmit(leader, medium)
		mustAdmit(leader, setOfSize(maxSmallWriteBytes/2))
		mustAdmit(leader, &command.SessionCommit{Value: make([]byte, mediumBudgetBytes/2)})
		for _, c := range []command.Command{huge, medium} {
			if _, err := ex.awaitBudget(context.Background(), leader, c); !errors.Is(err, command.ErrUnavailable) {
				t.Errorf("write beyond the budget: error = %v, want ErrUnavailable", err)
			}
		}
		go func() {
			synctest.Wait()
			releaseHuge()
		}()
		mustAdmit(leader, huge)
	})
}
