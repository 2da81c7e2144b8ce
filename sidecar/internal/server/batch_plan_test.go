package server

import (
	"fmt"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func TestPlanBatches_KeepsDataAccessInsideLock(t *testing.T) {
	key := func(name string) command.Header { return command.Header{Key: []byte(name)} }
	pipeline := []command.Command{
		&command.Get{Header: key("unrelated")},
		&command.Set{Header: key("lock1"), If: command.IfAbsent},
		&command.Set{Header: key("lock2"), If: command.IfAbsent},
		&command.Get{Header: key("data1")},
		&command.Set{Header: key("data1")},
		&command.Get{Header: key("data2")},
		&command.Delete{Header: key("lock1"), If: command.IfEqual},
	}
	if got, want := fmt.Sprint(planBatches(pipeline)), "[[0] [1 2] [3 5] [4] [6]]"; got != want {
		t.Errorf("batches = %s, want %s", got, want)
	}
}
