package phpsession

import (
	"encoding/binary"
	"math"
	"strconv"
)

// Period is a range of Unix times in seconds, including both ends. The zero value is empty.
type Period struct{ Start, End int64 }

func (p Period) contains(seconds float64) bool {
	return p != Period{} && seconds >= float64(p.Start) && seconds <= float64(p.End)
}

// isRefresh reports whether a time in p has replaced a positive number.
func (p Period) isRefresh(before, after string, format Format) bool {
	if format == formatIgbinary {
		return p.differsOnlyInBinaryTimes(before, after)
	}
	previous, _ := strconv.ParseFloat(format.scalarText(before), 64) // zero unless it is a number
	return previous > 0 && p.isTime(after, format)
}

func (p Period) isTime(value string, format Format) bool {
	seconds, err := strconv.ParseFloat(format.scalarText(value), 64)
	return err == nil && p.contains(seconds)
}

// igbinary is not parsed. It stores a time as one of these tags and a big-endian number, so a time
// that has replaced another is recognizable in place.
const (
	formatIgbinary Format = "igbinary"

	igbinaryUint32  = 0x0a
	igbinaryFloat64 = 0x0c
)

func (p Period) differsOnlyInBinaryTimes(before, after string) bool {
	if len(before) != len(after) {
		return false
	}
	for i := 0; i < len(after); i++ {
		if before[i] != after[i] {
			return false
		}
		i += p.measureBinaryTime(after[i], after[i+1:])
	}
	return true
}

// measureBinaryTime returns the length of the time in p at the start of data, or 0.
func (p Period) measureBinaryTime(tag byte, data string) int {
	switch {
	case tag == igbinaryUint32 && len(data) >= 4 && p.contains(float64(binary.BigEndian.Uint32([]byte(data[:4])))):
		return 4
	case tag == igbinaryFloat64 && len(data) >= 8 && p.contains(math.Float64frombits(binary.BigEndian.Uint64([]byte(data[:8])))):
		return 8
	}
	return 0
}
