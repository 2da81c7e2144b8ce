package container

import (
	"slices"
	"testing"
)

type task struct {
	priority int64
	place    uint32
}

type byPriority struct{}

func (byPriority) Priority(t *task) int64 { return t.priority }
func (byPriority) Place(t *task) *uint32  { return &t.place }

// Each pair of bytes selects a task and its new priority, where 0 removes it.
func FuzzHeap_MatchesList(f *testing.F) {
	var growAndShrink []byte
	for i := range 600 {
		growAndShrink = append(growAndShrink, byte(i*7), byte(i*i*(1-i/400)))
	}
	f.Add(growAndShrink)
	f.Fuzz(func(t *testing.T, input []byte) {
		var h Heap[*task, byPriority]
		var tasks [256]task
		for ; len(input) >= 2; input = input[2:] {
			changed := &tasks[input[0]]
			changed.priority = int64(input[1])
			if changed.priority == 0 {
				h.Remove(changed)
			} else {
				h.Update(changed)
			}
			for i, element := range h {
				if int(element.place) != i+1 || element.priority < h[(i-1)/2].priority {
					t.Fatalf("element %d is misplaced: %+v", i, element)
				}
			}
			for i := range tasks {
				if isWanted := tasks[i].priority != 0; slices.Contains(h, &tasks[i]) != isWanted {
					t.Fatalf("task %d is missing, or was not removed: %+v", i, tasks[i])
				}
			}
		}
	})
}

func TestHeap_RejectsElementsOfAnotherHeap(t *testing.T) {
	var h, other Heap[*task, byPriority]
	own, foreign := &task{}, &task{}
	h.Update(own)
	other.Update(foreign)
	assertPanics(t, "a removal", func() { h.Remove(foreign) })
	assertPanics(t, "an update", func() { h.Update(foreign) })
	if len(h) != 1 || h[0] != own {
		t.Errorf("the heap has changed: %v", h)
	}
}
