package wire

// This file defines the methods with which operators look into the store. Times are Unix milliseconds.

// EndedSessionsRequest searches the history of ended sessions.
type EndedSessionsRequest struct {
	Handle []byte `wire:"handle"`
	Label  []byte `wire:"label"`
	Prefix []byte `wire:"prefix"`
	Limit  int64  `wire:"limit"`
}

// EndedSessionsResponse lists endings, newest first, and says how far each server's history reaches.
type EndedSessionsResponse struct {
	Sessions []EndedSession  `json:"sessions"`
	Servers  []ServerHistory `json:"servers"`
}

// Encode implements Response.
func (r EndedSessionsResponse) Encode(w *Writer) { w.writeValue(r) }

// EndedSession is a command.Ending.
type EndedSession struct {
	EndedAt   int64  `json:"ended_at"`
	Handle    string `json:"handle"`
	Cause     string `json:"cause"`
	By        string `json:"by,omitempty"`
	Successor string `json:"successor,omitempty"`
	Label     string `json:"label,omitempty"`
	Prefix    string `json:"prefix"`
	User      string `json:"user"`
}

// ServerHistory describes the history of a server, or of a standalone daemon, which has no name.
type ServerHistory struct {
	Name          string `json:"name"`
	Absence       string `json:"absence,omitempty"` // silent; the times are then unknown
	StartedAt     int64  `json:"started_at,omitempty"`
	CompleteSince int64  `json:"complete_since,omitempty"`
}

// ReadSessionsRequest reads the sessions with a handle, in all tenants.
type ReadSessionsRequest struct {
	Handle []byte `wire:"handle,required"`
	Prefix []byte `wire:"prefix"`
}

// SessionDataRow is one row of server.read_sessions.
type SessionDataRow struct {
	SessionRow
	Data []byte `json:"data"`
}

// Encode implements Response.
func (r SessionDataRow) Encode(w *Writer) { w.writeValue(r) }

// RecordBackupRequest reports that a backup has just succeeded.
type RecordBackupRequest struct {
	// MaxAgeMillis is when the next one will be overdue; 0 for never. By default it is unchanged.
	MaxAgeMillis OptionalInt `wire:"max_age_ms"`
}

// BucketsRequest lists the buckets that take the most memory.
type BucketsRequest struct {
	Bucket []byte `wire:"bucket"` // ignored
	Limit  int64  `wire:"limit"`
}

// BucketRow is one row of kv.buckets.
type BucketRow struct {
	Bucket  string `json:"bucket"`
	Entries int    `json:"entries"`
	Bytes   int64  `json:"bytes"`
}

// Encode implements Response.
func (r BucketRow) Encode(w *Writer) { w.writeValue(r) }

// LargestRequest lists the values that take the most memory, in all buckets if Bucket is absent.
type LargestRequest struct {
	Bucket []byte `wire:"bucket"`
	Limit  int64  `wire:"limit"`
}

// ValueRow is one row of kv.largest.
type ValueRow struct {
	Bucket    string `json:"bucket"`
	Key       []byte `json:"key"`
	Type      string `json:"type"`
	Bytes     int64  `json:"bytes"`
	TTLMillis *int64 `json:"ttl_ms"` // nil if it does not expire
}

// Encode implements Response.
func (r ValueRow) Encode(w *Writer) { w.writeValue(r) }
