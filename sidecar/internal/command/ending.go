package command

// EndCause is the reason why a session has ended, or has lost its label.
type EndCause string

// The causes. They are sent between nodes and to clients, and are labels of a metric.
const (
	EndDestroyed  EndCause = "destroyed"         // by a request that had its ID
	EndReplaced   EndCause = "replaced"          // the same, and the request went on under a new ID
	EndUnlabeled  EndCause = "unlabeled"         // it still exists, but a write removed or changed its label
	EndOthers     EndCause = "end_others"        // an application ended all but one of a label's sessions
	EndAll        EndCause = "end_all"           // an application ended all of them
	EndOne        EndCause = "end_one"           // an application ended it by its handle or ID
	EndByOperator EndCause = "ended_by_operator" // with the command line
	EndExpired    EndCause = "expired"
	EndEvicted    EndCause = "evicted"
)

// EndCauses lists all causes.
func EndCauses() []EndCause {
	return []EndCause{EndDestroyed, EndReplaced, EndUnlabeled, EndOthers, EndAll, EndOne, EndByOperator, EndExpired, EndEvicted}
}

// Ending describes the end of a session.
//
// A replacement is reported twice, because the two IDs may have different leaders: as EndDestroyed, and
// then as EndReplaced with the label of the Successor.
type Ending struct {
	Keyspace  Keyspace `cbor:"1,keyasint,omitzero"`
	Handle    Handle   `cbor:"2,keyasint,omitzero"`
	Label     string   `cbor:"3,keyasint,omitzero"`
	Owner     string   `cbor:"4,keyasint,omitzero"`
	Cause     EndCause `cbor:"5,keyasint,omitzero"`
	At        int64    `cbor:"6,keyasint,omitzero"` // Unix milliseconds
	By        string   `cbor:"7,keyasint,omitzero"` // the Unix user that sent an EndSessions
	Successor Handle   `cbor:"8,keyasint,omitzero"` // set with EndReplaced
}
