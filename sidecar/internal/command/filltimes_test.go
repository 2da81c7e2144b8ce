package command

import (
	"testing"
	"time"
)

func TestConvertFillTimes_RoundsTowardsThePast(t *testing.T) {
	const shardTime = 5000
	wall := time.UnixMicro(1_000_000_000)
	for readAfter, want := range map[int64]int64{
		0:                       0, // no fill
		wall.UnixMicro():        shardTime - 1,
		wall.UnixMicro() - 2500: shardTime - 3,
		wall.UnixMicro() + 9000: shardTime - 1,
		1:                       1,
	} {
		set := &Set{ReadAfterMicros: readAfter}
		ConvertFillTimes(&Batch{Commands: []Command{new(Get), set}}, func(int) int64 { return shardTime }, func() time.Time { return wall })
		if set.Since != want {
			t.Errorf("ReadAfterMicros %d: Since = %d, want %d", readAfter, set.Since, want)
		}
	}
}
