//go:build !linux

package nearcache

import (
	"errors"
	"os"
	"time"
)

var processStart = time.Now()

// Now returns a monotonic time in milliseconds.
func Now() int64 { return time.Since(processStart).Milliseconds() }

// sharedMemory cannot be created, because it needs file seals and robust futexes.
type sharedMemory struct {
	file *os.File
	data []byte
}

func newSharedMemory(_, _ int) (*sharedMemory, error) { return nil, errors.ErrUnsupported }

func (*sharedMemory) close() error { return nil }
