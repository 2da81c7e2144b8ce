package cli

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/coatcheck/coatcheck/sidecar/client"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

const (
	// defaultDumpTimeout outlasts a leader election, even after an attempt on an unresponsive leader.
	defaultDumpTimeout = 30 * time.Second
	dumpRetryInterval  = 100 * time.Millisecond
)

// dumpReader reads the records of a standalone daemon or a whole cluster through a node's socket.
type dumpReader struct {
	remote
	sessionsOnly bool
}

func (d *dumpReader) addFlags(flags *pflag.FlagSet) {
	d.addSocketFlag(flags)
	flags.DurationVar(&d.timeout, "timeout", defaultDumpTimeout, "how long to wait for data that is unavailable")
}

// forEachRecord calls visit with every record, which it must not retain, and with whether the daemon
// encrypts it at rest. The returned error has an exit code.
func (d *dumpReader) forEachRecord(ctx context.Context, visit func(record []byte, encrypted bool) error) error {
	c, err := d.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	var buffered []byte
	for offset := 0; ; {
		chunk, err := d.readChunk(ctx, c, offset)
		switch {
		case err != nil:
			return err
		case len(chunk.Data) == 0 && len(buffered) > 0:
			return &exitError{exitInternal, errors.New("the daemon sent an incomplete record")}
		case len(chunk.Data) == 0:
			return nil
		}
		offset += len(chunk.Data)
		buffered = append(buffered, chunk.Data...)
		for {
			size, n := binary.Uvarint(buffered)
			if n <= 0 || size > uint64(len(buffered)-n) {
				break
			}
			if err := visit(buffered[n:][:size], chunk.Encrypted); err != nil {
				return wrapFailure(err)
			}
			buffered = buffered[n:][size:]
		}
	}
}

// readChunk returns the bytes at offset. It retries until the timeout while their group has no
// leader.
func (d *dumpReader) readChunk(ctx context.Context, c *client.Client, offset int) (chunk wire.DumpResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	params := wire.Fields("offset", offset, "sessions_only", d.sessionsOnly)
	var lastRejection error
	for {
		err = c.CallInto(ctx, "server.dump", params, &chunk)
		rejection, responded := errors.AsType[*wire.Error](err)
		switch {
		case err == nil:
			return chunk, nil
		case responded && rejection.Code != wire.Unavailable && rejection.Code != wire.Unreachable:
			return chunk, wrapCallError(err)
		case responded:
			lastRejection = err
			err = c.Idle(ctx, dumpRetryInterval)
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return chunk, &exitError{exitUnreachable, fmt.Errorf("not all data is available: %w", errors.Join(lastRejection, err))}
		}
	}
}
