package command

// Status is the overall outcome of an executed command.
type Status uint8

// The statuses. Their numbers are sent between nodes.
const (
	OK      Status = iota
	Busy           // another client holds the lock
	Refused        // nothing was changed; see Result.Reason
)

// Reason explains why a command was refused.
type Reason uint8

// The reasons. Their numbers are sent between nodes, so new ones must be appended.
const (
	NoReason         Reason = iota
	Superseded              // another client has since acquired the lock
	Destroyed               // the session was destroyed after it was read
	TokenExpired            // the store no longer knows whether the grant was superseded
	NotHolder               // the token does not hold the lock
	Conflict                // another client wrote the session after it was read
	NotInteger              // the value is not a decimal 64-bit integer
	Overflow                // the result does not fit in 64 bits
	TooLong                 // the value would exceed the request's length limit
	WrongType               // a string operation found a hash, or vice versa
	NotFloat                // the value is not a number
	NotFinite               // the result is not finite
	Full                    // the memory limit is reached
	ResponseTooLarge        // the response would exceed Header.MaxResponseBytes
	NotOwner                // the session belongs to another user
	WriteTooLarge           // the change would not fit in an entry of the replicated log
)

var reasonNames = [...]string{
	NoReason:         "",
	Superseded:       "superseded",
	Destroyed:        "destroyed",
	TokenExpired:     "token_expired",
	NotHolder:        "not_holder",
	Conflict:         "conflict",
	NotInteger:       "not_integer",
	Overflow:         "overflow",
	TooLong:          "too_long",
	WrongType:        "wrong_type",
	NotFloat:         "not_float",
	NotFinite:        "not_finite",
	Full:             "full",
	ResponseTooLarge: "response_too_large",
	NotOwner:         "not_owner",
	WriteTooLarge:    "write_too_large",
}

// String returns the reason's name in the client protocol.
func (r Reason) String() string { return reasonNames[r] }

// Reasons lists every reason except NoReason.
func Reasons() (all []Reason) {
	for r := NoReason + 1; int(r) < len(reasonNames); r++ {
		all = append(all, r)
	}
	return all
}

// Result is the part of the outcome that all operations have in common.
type Result struct {
	// Now is when the command was executed, in Unix milliseconds.
	Now    int64  `cbor:"1,keyasint,omitzero"`
	Status Status `cbor:"2,keyasint,omitzero"`
	Reason Reason `cbor:"3,keyasint,omitzero"`
	// Found reports that the command found its entry.
	Found bool `cbor:"4,keyasint,omitzero"`
	// Applied reports that a write was performed rather than skipped, for example by a condition.
	Applied bool `cbor:"5,keyasint,omitzero"`
	// Changed reports that the store emitted a record, other than for expiry or eviction.
	Changed bool `cbor:"6,keyasint,omitzero"`
	// RequiredBytes is the size that exceeded a limit: see TooLong, Full and ResponseTooLarge.
	RequiredBytes int64 `cbor:"7,keyasint,omitzero"`
	// Memory is set if Reason is Full.
	Memory *MemoryShortage `cbor:"8,keyasint,omitzero"`
	// Outdated reports that a fill was not stored; see Set.ReadAfterMicros.
	Outdated bool `cbor:"9,keyasint,omitzero"`
}

// Refuse returns the result of a refused command.
func Refuse(reason Reason) Result { return Result{Status: Refused, Reason: reason} }

// RefuseSize returns the result of a command that was refused because size exceeds a limit.
func RefuseSize(reason Reason, size int64) Result {
	return Result{Status: Refused, Reason: reason, RequiredBytes: size}
}
