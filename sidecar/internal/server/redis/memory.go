package redis

import (
	"slices"
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/tenant"
)

// errNoMemory is returned when a reply has waited too long for memory that other replies use. The
// command has changed nothing.
const errNoMemory failure = "TRYAGAIN other replies use the memory that this one needs (limits.output_buffer)"

// Reserve reserves memory for n more bytes of a reply, or returns a failure. With this method the
// connection is the locks.Reserver of its commands.
func (c *conn) Reserve(n int64) error {
	if n > int64(c.s.cfg.OutputBuffer) {
		return errLargeReply
	}
	if c.Memory.Reserve(n, c.Slot) != nil {
		return c.noMemory(n)
	}
	return nil
}

// take makes sure that n bytes are reserved for the reply and the data that it is built from.
func (c *conn) take(n int64) failure {
	if c.Memory.Ensure(n, c.Slot) != nil {
		return c.noMemory(n)
	}
	return ""
}

func (c *conn) noMemory(n int64) failure {
	c.ReportRejection(c.Tenant, tenant.ReasonOutputBuffer, "request rejected: output buffer limit reached", "size", n, "limit", c.Tenant.OutputBuffer.Limit())
	return errNoMemory
}

// stepCost is the memory for a plan entry with the largest store command, and its result.
const stepCost = int64(unsafe.Sizeof(command.Command(nil)) + unsafe.Sizeof(command.Set{}) + unsafe.Sizeof(command.Result{}))

// makePlan starts a new plan for up to steps store commands. It returns a failure if there is no
// memory for them and their results.
func (c *conn) makePlan(steps int) failure {
	if f := c.take(int64(steps) * stepCost); f != "" {
		return f
	}
	c.plan = slices.Grow(c.plan[:0], steps)
	return ""
}

// steps returns the largest number of store commands for a call with n arguments, with its name.
func (cmd *commandSpec) steps(n int) int {
	if cmd.keys.last < 0 {
		return n / cmd.keys.step
	}
	return 1
}
