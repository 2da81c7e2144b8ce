package store

import (
	"fmt"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func (fx *fixture) importLatest(id, data string) {
	fx.apply(&command.SessionImport{Header: forKey(id), Value: []byte(data), TTLMillis: retentionMillis, IsLatest: true})
}

// searchImports returns the number of steps, each of which examines at most one session in a shard.
func (fx *fixture) searchImports(labelKey, user string) (steps int) {
	for isLeft := true; isLeft; steps++ {
		isLeft = fx.apply(&command.LabelImports{
			Header: forKey(""), SessionFilter: command.SessionFilter{Label: []byte(user)},
			Text: []byte(user), LabelKey: labelKey, Format: "php", MaxBytes: 1,
		}).Found
	}
	return steps
}

func TestLabelImports_ExaminesEachSessionOnceForAKey(t *testing.T) {
	fx := newFixture(t)
	for user := range 2000 {
		fx.importLatest(fmt.Sprint(user), fmt.Sprintf("u|i:%d;", user))
	}
	fx.searchImports("mistyped", "1")
	if steps := fx.searchImports("u", "1"); steps < 2 {
		t.Errorf("the first search took %d steps, want bounded ones", steps)
	}
	fx.searchImports("mistyped", "2")
	if steps := fx.searchImports("u", "2"); steps != 1 {
		t.Errorf("the second search took %d steps, want 1", steps)
	}
	fx.importLatest("3", "u|i:2;")
	fx.importLatest("late", "u|i:2;")
	fx.importLatest("many", "a|i:9;b|i:9;c|i:9;d|i:9;e|i:9;u|i:5;")
	fx.searchImports("u", "3")
	fx.searchImports("u", "2")
	fx.searchImports("*", "5")
	for id, want := range map[string]string{"1": "1", "2": "2", "3": "2", "4": "", "late": "2", "many": "5"} {
		if got := fx.entry(id).labelText(); got != want {
			t.Errorf("session %s has the label %q, want %q", id, got, want)
		}
	}
}

func TestLabelImports_FindsImportsThatAReplicaRestoresAfterASearch(t *testing.T) {
	leader, follower := newFixture(t), newFixture(t)
	leader.store.OnChange(func(record []byte) {
		if err := follower.store.Restore(record); err != nil {
			t.Error(err)
		}
	})
	leader.importLatest("id", "u|i:1;")
	follower.searchImports("u", "2")
	leader.importLatest("id", "u|i:2;")
	follower.searchImports("u", "2")
	if got := follower.entry("id").labelText(); got != "2" {
		t.Errorf("the label is %q, want 2", got)
	}
}
