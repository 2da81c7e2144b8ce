package container

// Go never shrinks a slice. Copying one when it is a quarter full takes amortized constant time.
const (
	shrinkFactor = 4
	// minShrinkCapacity keeps short slices from being copied constantly.
	minShrinkCapacity = 32
)

func isSparse(length, capacity int) bool {
	return capacity >= minShrinkCapacity && length <= capacity/shrinkFactor
}

// Shrink returns list, or a smaller copy if most of its capacity is unused.
func Shrink[S ~[]E, E any](list S) S {
	if !isSparse(len(list), cap(list)) {
		return list
	}
	return append(make(S, 0, 2*len(list)), list...)
}
