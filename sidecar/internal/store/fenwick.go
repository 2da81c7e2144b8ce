package store

import "math/bits"

// fenwickTree is a list of counts that can be updated and searched by their running total in
// logarithmic time (Fenwick, "A New Data Structure for Cumulative Frequency Tables", 1994).
//
// Element i holds the sum of the counts from i&(i+1) to i. No element depends on a later count, so
// truncating the slice removes the last counts.
type fenwickTree []int32

// add changes the count at an index.
func (f fenwickTree) add(index, delta int) {
	for i := index; i < len(f); i |= i + 1 {
		f[i] += int32(delta)
	}
}

// appendZero returns the list with an additional count of 0.
func (f fenwickTree) appendZero() fenwickTree {
	var sum int32
	for step := 1; len(f)&step != 0; step *= 2 {
		sum += f[len(f)-step]
	}
	return append(f, sum)
}

// locate numbers the counted items consecutively from 0. It returns the index of the count that
// includes the item with the given rank, and the item's offset there. rank must be below the total.
func (f fenwickTree) locate(rank int) (index, offset int) {
	offset = rank
	for step := 1 << bits.Len(uint(len(f))) / 2; step > 0; step /= 2 {
		next := index + step
		if next < len(f) && int(f[next-1]) <= offset {
			offset -= int(f[next-1])
			index = next
		}
	}
	return index, offset
}
