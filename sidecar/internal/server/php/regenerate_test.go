package php

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/journal"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// interceptedExecutor calls a hook before each command.
type interceptedExecutor struct {
	command.Executor
	before func(command.Command)
}

func (e interceptedExecutor) Do(ctx context.Context, c command.Command) (command.Result, error) {
	e.before(c)
	return e.Executor.Do(ctx, c)
}

// regenerateParams locks a session and returns the parameters that regenerate it.
func (cli *testClient) regenerateParams(id, newID string) []any {
	opened := cli.mustCall("session.open", "id", id, "token", "t").(map[string]any)
	return []any{"id", id, "new_id", newID, "token", "t", "fencing_token", opened["fencing_token"], "revision", opened["revision"], "ttl_ms", 60_000}
}

func idInShard(shard int) string {
	for i := 0; ; i++ {
		if id := fmt.Sprint(i); command.ShardOfKey([]byte(id)) == shard {
			return id
		}
	}
}

func TestRegenerate_IsIdempotent(t *testing.T) {
	srv := startServer(t, nil)
	cli := srv.connect()
	cli.login("", "old", "user:42")
	params := cli.regenerateParams("old", "new")
	first := formatResult(cli.mustCall("session.regenerate", params...))
	if retry := formatResult(cli.mustCall("session.regenerate", params...)); retry != first || srv.locker.Held() != 1 {
		t.Errorf("first response %s, retry %s, %d locks", first, retry, srv.locker.Held())
	}
	cli.mustCall("session.end", "label", "user:42")
	cli.mustFail(wire.Refused, "destroyed", "session.regenerate", params...)
}

func TestRegenerate_CannotOutrunSessionEnd(t *testing.T) {
	halfway, resume := make(chan struct{}), make(chan struct{})
	resumeEnd := sync.OnceFunc(func() { close(resume) })
	polls := 0
	srv := startServerWith(t, interceptedExecutor{journal.NewLocal(store.New(store.Limits{}), now, nil), func(c command.Command) {
		switch {
		case c.Op() == command.OpEndSessions && c.Head().ShardFilter.Has(1):
			close(halfway)
			<-resume
		case c.Op() == command.OpLockInspect:
			polls++
			if polls == 2 {
				resumeEnd()
			}
		}
	}}, nil)
	request := srv.connect()
	operator := srv.connect()
	oldID, newID := idInShard(2), idInShard(0)
	request.login("", oldID, "")
	params := request.regenerateParams(oldID, newID)
	var ending sync.WaitGroup
	defer ending.Wait()
	defer resumeEnd()
	ending.Go(func() { operator.mustCall("session.end", "all", true) })
	<-halfway
	request.mustFail(wire.Refused, "destroyed", "session.regenerate", params...)
	if request.mustCall("session.exists", "id", newID) != false {
		t.Error("the session survived under its new ID")
	}
}

func TestRegenerate_KeepsSessionWhenMemoryReserveIsExhausted(t *testing.T) {
	cli := startServerWith(t, journal.NewLocal(store.New(store.Limits{Total: 16 << 10}), now, nil), nil).connect()
	cli.login("", "0", "user:42")
	for i := range 1000 {
		id := fmt.Sprint(i)
		result, err := cli.Call(t.Context(), "session.regenerate", p(cli.regenerateParams(id, fmt.Sprint(i+1))...))
		if err == nil {
			continue
		}
		reason := detail(wantError(t, "regenerate", result, err, wire.Refused), "reason")
		if reason != "full" || cli.mustCall("session.exists", "id", id) != true {
			t.Errorf("reason = %v; want full, with the session intact", reason)
		}
		if ended := cli.mustCall("session.end", "label", "user:42"); formatResult(ended) != "1" {
			t.Errorf("%v sessions were ended", ended)
		}
		return
	}
	t.Error("regeneration ignores the memory limit")
}
