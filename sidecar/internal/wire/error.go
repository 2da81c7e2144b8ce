package wire

import (
	"bytes"
	"encoding/json"
)

// Code is an error code. Clients use it to tell errors apart.
type Code string

// The error codes. docs/protocol.md explains each code and names its PHP exception.
const (
	Busy        Code = "busy"
	Refused     Code = "refused"
	Unreachable Code = "unreachable"
	TooLarge    Code = "too_large"
	Protocol    Code = "protocol"
	Unavailable Code = "unavailable"
	Internal    Code = "internal"
)

// Codes lists every code.
var Codes = []Code{Busy, Refused, Unreachable, TooLarge, Protocol, Unavailable, Internal}

// Error is an error that is sent to a client. It has a code, a message for people, and details for
// programs.
type Error struct {
	Code    Code
	Message string
	Details Pairs
}

func (e *Error) Error() string { return string(e.Code) + ": " + e.Message }

// Pair is one entry of a map. Value is a string, a []byte, an integer, a bool, nil, a Pairs, or a
// slice of those.
type Pair struct {
	Key   string
	Value any
}

// Pairs is a map with a fixed order.
type Pairs []Pair

// Fields returns a map of keys and values in turn.
func Fields(list ...any) (p Pairs) {
	for i := 0; i < len(list); i += 2 {
		p = append(p, Pair{list[i].(string), list[i+1]})
	}
	return p
}

// MarshalJSON returns p as a JSON object with the same order.
func (p Pairs) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	b.WriteByte('{')
	for i, kv := range p {
		if i > 0 {
			b.WriteByte(',')
		}
		key, err := json.Marshal(kv.Key)
		if err != nil {
			return nil, err
		}
		value, err := json.Marshal(kv.Value)
		if err != nil {
			return nil, err
		}
		b.Write(key)
		b.WriteByte(':')
		b.Write(value)
	}
	b.WriteByte('}')
	return b.Bytes(), nil
}
