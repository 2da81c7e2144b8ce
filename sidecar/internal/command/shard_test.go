package command

import (
	"slices"
	"testing"
)

func TestShardSets(t *testing.T) {
	var s ShardSet
	for _, i := range []int{255, 0, 63, 64} {
		s.Add(i)
	}
	if got := slices.Collect(s.All()); !slices.Equal(got, []int{0, 63, 64, 255}) || s.Len() != 4 || s.Single() != -1 {
		t.Errorf("%v, %d of them", got, s.Len())
	}
	rest := AllShards()
	rest.Remove(s)
	if rest.Len() != Shards-4 || rest.Has(64) || !rest.Has(65) {
		t.Errorf("without them there are %d", rest.Len())
	}
}
