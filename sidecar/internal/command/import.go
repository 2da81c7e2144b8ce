package command

// SessionImport stores a session from another handler, unless a request has used or destroyed it.
type SessionImport struct {
	Header                         `cbor:"1,keyasint,omitzero"`
	Returns[SessionImportResponse] `cbor:"-"`

	Value     []byte `cbor:"2,keyasint,omitzero"`
	TTLMillis int64  `cbor:"3,keyasint,omitzero"`
	// Remove undoes an earlier import, because the other handler no longer has the session.
	Remove bool `cbor:"4,keyasint,omitzero"`
	// IsLatest replaces an earlier import even if that expires later.
	IsLatest bool `cbor:"5,keyasint,omitzero"`
	// DeferSync lets the response precede the sync, so that a whole import waits for the disk once.
	DeferSync bool `cbor:"-"`
}

// Op implements Command.
func (*SessionImport) Op() Op { return OpSessionImport }

// ImportOutcome reports what a SessionImport did.
type ImportOutcome uint8

const (
	// ImportUnchanged means that the store already had the data, or had nothing to remove.
	ImportUnchanged ImportOutcome = iota
	// ImportCopied means that the data was stored.
	ImportCopied
	// ImportRemoved means that an earlier import was undone.
	ImportRemoved
	// ImportNewer means that the store retained a newer version.
	ImportNewer
	// ImportEnded means that the session was destroyed, or expired after a request used it.
	ImportEnded
)

// SessionImportResponse is the response to SessionImport.
type SessionImportResponse struct {
	Outcome ImportOutcome `cbor:"1,keyasint,omitzero"`
}

// LabelImports gives SessionFilter.Label to the unlabeled imported sessions that match the rest of the
// filter, if their data has Text at LabelKey.
type LabelImports struct {
	Header        `cbor:"1,keyasint,omitzero"`
	SessionFilter `cbor:"2,keyasint,omitzero"`

	Text     []byte `cbor:"3,keyasint,omitzero"` // the label before it was shortened
	LabelKey string `cbor:"4,keyasint,omitzero"` // key paths
	Format   string `cbor:"5,keyasint,omitzero"` // a phpsession.Format
	// MaxBytes, unless it is 0, bounds the data that is examined in each shard, because a replicated group
	// waits meanwhile. Result.Found reports that some is left, so that the command must be repeated.
	MaxBytes int `cbor:"6,keyasint,omitzero"`
}

// Op implements Command.
func (*LabelImports) Op() Op { return OpLabelImports }
