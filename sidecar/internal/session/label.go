package session

import (
	"crypto/sha256"
	"fmt"
)

const maxLabelLen = 255

// ShortenLabel replaces a long label with its hash. Labels come from session data, so rejecting one
// would lose a write, and truncating it could give two users the same label.
func ShortenLabel(label []byte) []byte {
	if len(label) <= maxLabelLen {
		return label
	}
	return fmt.Appendf(nil, "sha256:%x", sha256.Sum256(label))
}
