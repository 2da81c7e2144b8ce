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

// interceptedExecutor calls before ahead of each command.
type interceptedExecutor struct {
	command.Executor
	before func(command.Command)
}

func (e interceptedExecutor) Do(ctx context.Context, c command.Command) (command.Result, error) {
	e.before(c)
	return e.Executor.Do(ctx, c)
}

// regenerateParams locks a session and returns the parameters that regenerate it.
func (v *visitor) regenerateParams(id, newID string) []any {
	opened := v.ask("session.open", "id", id, "token", "t").(map[string]any)
	return []any{"id", id, "new_id", newID, "token", "t", "fence", opened["fence"], "revision", opened["revision"], "ttl_ms", 60_000}
}

func idInShard(shard int) string {
	for i := 0; ; i++ {
		if id := fmt.Sprint(i); command.ShardOfKey([]byte(id)) == shard {
			return id
		}
	}
}

func TestRegenerate_IsIdempotent(t *testing.T) {
	h := open(t, nil)
	v := h.visit()
	v.login("", "old", "user:42")
	params := v.regenerateParams("old", "new")
	first := show(v.ask("session.regenerate", params...))
	if retry := show(v.ask("session.regenerate", params...)); retry != first || h.l.Held() != 1 {
		t.Errorf("first response %s, retry %s, %d locks", first, retry, h.l.Held())
	}
	v.ask("session.end", "label", "user:42")
	v.fails(wire.Refused, "destroyed", "session.regenerate", params...)
}

func TestRegenerate_CannotOutrunSessionEnd(t *testing.T) {
	halfway, resume := make(chan struct{}), make(chan struct{})
	resumeEnd := sync.OnceFunc(func() { close(resume) })
	polls := 0
	h := openOver(t, interceptedExecutor{journal.NewLocal(store.New(store.Limits{}), now, nil), func(c command.Command) {
		switch {
		case c.Op() == command.OpEndSessions && c.Head().Only.Has(1):
			close(halfway)
			<-resume
		case c.Op() == command.OpLockInspect:
			if polls++; polls == 2 {
				resumeEnd()
			}
		}
	}}, nil)
	request, operator := h.visit(), h.visit()
	oldID, newID := idInShard(2), idInShard(0)
	request.login("", oldID, "")
	params := request.regenerateParams(oldID, newID)
	var ending sync.WaitGroup
	defer ending.Wait()
	defer resumeEnd()
	ending.Go(func() { operator.ask("session.end", "all", true) })
	<-halfway
	request.fails(wire.Refused, "destroyed", "session.regenerate", params...)
	if request.ask("session.exists", "id", newID) != false {
		t.Error("the session survived under its new ID")
	}
}

func TestRegenerate_KeepsSessionWhenMemoryReserveIsExhausted(t *testing.T) {
	v := openOver(t, journal.NewLocal(store.New(store.Limits{Total: 16 << 10}), now, nil), nil).visit()
	v.login("", "0", "user:42")
	for i := range 1000 {
		id := fmt.Sprint(i)
		result, err := v.Call(t.Context(), "session.regenerate", p(v.regenerateParams(id, fmt.Sprint(i+1))...))
		if err == nil {
			continue
		}
		reason := detail(wantError(t, "regenerate", result, err, wire.Refused), "reason")
		if reason != "full" || v.ask("session.exists", "id", id) != true {
			t.Errorf("refused as %v, or the session is lost", reason)
		}
		if ended := v.ask("session.end", "label", "user:42"); show(ended) != "1" {
			t.Errorf("%v sessions were ended", ended)
		}
		return
	}
	t.Error("regeneration ignores the memory limit")
}
