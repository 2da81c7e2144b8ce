package wire

import "github.com/coatcheck/coatcheck/sidecar/internal/status"

// StatusResponse is the result of server.status.
type StatusResponse status.Report

// Encode implements Response.
func (r StatusResponse) Encode(w *Writer) { w.writeValue(r) }
