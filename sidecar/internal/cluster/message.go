package cluster

import (
	"errors"
	"fmt"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/contention"
	"github.com/coatcheck/coatcheck/sidecar/internal/survey"
)

// This file is the schema of the requests between nodes. Numbers and CBOR keys are permanent; see
// CONTRIBUTING.md.

// The topics of one-way messages.
const (
	topicPacket        byte = 1 // for a replica.Engine
	topicView          byte = 2 // a routing.View
	topicLeaseRequest  byte = 3 // a readlease.Request
	topicLeaseResponse byte = 4 // a readlease.Response
)

// Request kinds, sent as the first byte of a request.
const (
	requestCommand    byte = 1
	requestWake       byte = 2 // followed by a wakeRequest
	requestRelay      byte = 3 // followed by a relayHeader and a requestCommand
	requestAdmin      byte = 4 // followed by an adminRequest
	requestRelease    byte = 5 // followed by a readlease.Request
	requestContention byte = 6 // followed by a contentionRequest
	requestSurvey     byte = 7 // followed by a surveyRequest
	requestGoodbye    byte = 8 // from an agent that is stopping
)

// Response kinds, sent as the first byte of the response to a command or an adminRequest. All but
// the first are followed by an errorResponse.
const (
	responseExecuted       byte = 1 // followed by the result
	responseNotExecuted    byte = 2
	responseOutcomeUnknown byte = 3
	responseCrossGroup     byte = 4 // not executed: the keys span groups
	responseRejected       byte = 5 // see membership.ErrRejected
	responseIncompatible   byte = 6 // not executed: unsupported by the receiver
)

// wakeRequest lists locks that were released and keys that changed.
type wakeRequest struct {
	Keys []wakeKey `cbor:"1,keyasint,omitempty"`
}

// wakeKey identifies a lock or a key that has waiters.
type wakeKey struct {
	Tenant  string `cbor:"1,keyasint,omitempty"`
	Bucket  string `cbor:"2,keyasint,omitempty"`
	Key     string `cbor:"3,keyasint,omitempty"`
	Session bool   `cbor:"4,keyasint,omitempty"`
}

// relayHeader precedes a request that the receiver should relay to the leader.
type relayHeader struct {
	Leader uint64 `cbor:"1,keyasint,omitempty"`
}

// errorResponse explains why a request failed.
type errorResponse struct {
	Message string `cbor:"1,keyasint,omitempty"`
	// IsInternal turns responseRejected into command.ErrInternal.
	IsInternal bool `cbor:"2,keyasint,omitempty"`
}

// adminRequest is an operator's request to a server. Exactly one action is set. All are idempotent.
type adminRequest struct {
	Status         bool               `cbor:"1,keyasint,omitempty"`
	Bootstrap      []string           `cbor:"2,keyasint,omitempty"`
	Change         *membership.Change `cbor:"3,keyasint,omitempty"`
	Verify         uint64             `cbor:"4,keyasint,omitempty"` // see replica.Engine.Verify
	AcceptDataLoss bool               `cbor:"5,keyasint,omitempty"`

	Verified []int            `cbor:"14,keyasint,omitempty"` // accompanies Verify
	Attempt  *command.Attempt `cbor:"15,keyasint,omitempty"` // accompanies Change
}

// adminResponse has the field that corresponds to the request, if there is one.
type adminResponse struct {
	Status        Status                 `cbor:"1,keyasint,omitzero"`
	NextServer    uint64                 `cbor:"2,keyasint,omitempty"` // see replica.Engine.Bootstrap
	Verifications []replica.Verification `cbor:"4,keyasint,omitempty"`
	Resumed       int                    `cbor:"5,keyasint,omitempty"`
}

// contentionRequest asks a node for a contention.Sample.
type contentionRequest struct {
	Query contention.Query `cbor:"1,keyasint,omitzero"`
	// AllNodes asks a server to include the samples of the other nodes.
	AllNodes bool `cbor:"2,keyasint,omitempty"`
}

// surveyRequest asks a node for a list of survey.Response.
type surveyRequest struct {
	Query survey.Query `cbor:"1,keyasint,omitzero"`
	// AllNodes asks a server to include the responses of the other nodes.
	AllNodes bool `cbor:"2,keyasint,omitempty"`
}

// errMalformed is returned when a message from another node cannot be decoded.
var errMalformed = errors.New("malformed cluster message")

// decodeMessage decodes the first message in b, and returns the bytes that follow it.
func decodeMessage(b []byte, message any) (rest []byte, err error) {
	if rest, err = command.DecodeCBOR(b, message); err != nil {
		return nil, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return rest, nil
}

// splitKind splits a request or response into its kind and its body. The kind of an empty input is
// zero, which is never valid.
func splitKind(b []byte) (kind byte, body []byte) {
	if len(b) == 0 {
		return 0, nil
	}
	return b[0], b[1:]
}

// encodeError returns the response to a request that failed.
func encodeError(err error) []byte {
	kind := responseOutcomeUnknown
	switch {
	case errors.Is(err, command.ErrUnavailable):
		kind = responseNotExecuted
	case errors.Is(err, command.ErrCrossGroup):
		kind = responseCrossGroup
	case errors.Is(err, command.ErrIncompatible):
		kind = responseIncompatible
	case errors.Is(err, membership.ErrRejected), errors.Is(err, command.ErrInternal):
		kind = responseRejected
	}
	return command.AppendCBOR([]byte{kind}, &errorResponse{Message: err.Error(), IsInternal: errors.Is(err, command.ErrInternal)})
}

// remoteError is another node's error. Its message already describes the sentinel that it wraps.
type remoteError struct {
	sentinel error
	message  string
}

func (e remoteError) Error() string { return e.message }
func (e remoteError) Unwrap() error { return e.sentinel }

// decodeError is the inverse of encodeError.
func decodeError(kind byte, body []byte) error {
	var response errorResponse
	if _, err := decodeMessage(body, &response); err != nil {
		return fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
	}
	if response.IsInternal {
		return command.ErrInternal
	}
	switch kind {
	case responseNotExecuted:
		return remoteError{command.ErrUnavailable, response.Message}
	case responseCrossGroup:
		return command.ErrCrossGroup
	case responseRejected:
		return remoteError{membership.ErrRejected, response.Message}
	case responseIncompatible:
		return remoteError{command.ErrIncompatible, response.Message + "; upgrade the server"}
	}
	return remoteError{command.ErrOutcomeUnknown, response.Message}
}

// overheadBytes is room for everything in a typical request or response but its data. The encoder
// copies a message twice if its buffer is too small.
const overheadBytes = 384

func encodeResponse(c command.Command, r command.Result, err error) []byte {
	if err != nil {
		return encodeError(err)
	}
	size := overheadBytes
	if open, ok := c.(*command.SessionOpen); ok {
		size += len(open.Response.Value)
	} else if value := command.ValueOf(c); value != nil {
		size += len(value.Value) + len(value.Tail) // it travels compressed
	}
	response := make([]byte, 0, size)
	return command.AppendResponse(append(response, responseExecuted), c, r)
}

// decodeResponse is the inverse of encodeResponse. It stores the typed response in c.
func decodeResponse(b []byte, c command.Command) (command.Result, error) {
	kind, body := splitKind(b)
	if kind != responseExecuted {
		return command.Result{}, decodeError(kind, body)
	}
	r, err := command.DecodeResponse(body, c)
	if err != nil {
		return r, fmt.Errorf("%w: %w", command.ErrOutcomeUnknown, err)
	}
	return r, nil
}
