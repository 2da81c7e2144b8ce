package wire

// DiagnosticsResponse holds what `coatcheck doctor` needs to know about the whole daemon. Counters
// cover the time since it started.
type DiagnosticsResponse struct {
	NotReadyReason string `json:"not_ready_reason"` // empty if the daemon is ready
	SessionOpens   int64  `json:"session_opens"`

	// Memory starts with the daemon's total, followed by the tenants that have their own limit. It
	// is empty if MemoryError is set.
	Memory      []MemoryDiagnostics `json:"memory"`
	MemoryError string              `json:"memory_error"`

	Disk *DiskDiagnostics `json:"disk"` // nil without a journal
}

// Encode implements Response.
func (r DiagnosticsResponse) Encode(w *Writer) { w.writeValue(r) }

// MemoryDiagnostics compares the memory that is never evicted with a memory limit.
type MemoryDiagnostics struct {
	Tenant          string `json:"tenant"`        // empty for the total
	SessionBytes    int64  `json:"session_bytes"` // established sessions and locks
	NearCacheBytes  int64  `json:"near_cache_bytes"`
	LimitBytes      int64  `json:"limit_bytes"`      // 0 if unlimited
	RejectsSessions bool   `json:"rejects_sessions"` // a new session would not be admitted
}

// DiskDiagnostics describes the file system of the data directory.
type DiskDiagnostics struct {
	Directory string `json:"directory"`
	FreeBytes int64  `json:"free_bytes"` // including what the journal has reserved
	// SnapshotBytes estimates the size of the next snapshot.
	SnapshotBytes int64 `json:"snapshot_bytes"`
	// JournalBytes is the size to which the journal grows before it is compacted.
	JournalBytes int64  `json:"journal_bytes"`
	Error        string `json:"error"` // set if FreeBytes is unknown
}
