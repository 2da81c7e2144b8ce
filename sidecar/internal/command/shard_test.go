package command

import (
	"slices"
	"testing"
)

func TestShardSet_AddAndRemove(t *testing.T) {
	var s ShardSet
	for _, i := range []int{255, 0, 63, 64} {
		s.Add(i)
	}
	if got := slices.Collect(s.All()); !slices.Equal(got, []int{0, 63, 64, 255}) || s.Len() != 4 || s.Single() != -1 {
		t.Errorf("All() = %v, Len() = %d; want the 4 added shards", got, s.Len())
	}
	rest := AllShards()
	rest.Remove(s)
	if rest.Len() != Shards-4 || rest.Has(64) || !rest.Has(65) {
		t.Errorf("wrong complement, Len() = %d", rest.Len())
	}
}
