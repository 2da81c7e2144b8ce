package redis

import (
	"errors"
	"fmt"
	"strings"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// failure is an error message in the Redis format: an upper-case class, a space, and a sentence.
// The empty failure means success.
type failure string

// Error lets a failure be returned as an error.
func (f failure) Error() string { return string(f) }

// class returns the first word, which clients use to tell errors apart.
func (f failure) class() string {
	class, _, _ := strings.Cut(string(f), " ")
	return class
}

// Error messages of Redis, in the same words, because some clients compare them.
const (
	errSyntax      failure = "ERR syntax error"
	errNotInteger  failure = "ERR value is not an integer or out of range"
	errNotFloat    failure = "ERR value is not a valid float"
	errNoKey       failure = "ERR no such key"
	errWrongType   failure = "WRONGTYPE Operation against a key holding the wrong kind of value"
	errIndex       failure = "ERR DB index is out of range"
	errNoAuth      failure = "NOAUTH Authentication required."
	errWrongPass   failure = "WRONGPASS invalid username-password pair or user is disabled."
	errNoScript    failure = "NOSCRIPT No matching script. Please use EVAL."
	errExecAbort   failure = "EXECABORT Transaction discarded because of previous errors."
	errCursor      failure = "ERR invalid cursor"
	errFull        failure = "OOM command not allowed when used memory > 'maxmemory'."
	errLongString  failure = "ERR string exceeds maximum allowed size (proto-max-bulk-len)"
	errScriptArg   failure = "ERR Lua redis lib command arguments must be strings or integers"
	errNX          failure = "ERR NX and XX, GT or LT options at the same time are not compatible"
	errGTLT        failure = "ERR GT and LT options at the same time are not compatible"
	errBadProto    failure = "NOPROTO unsupported protocol version"
	errMaxClients  failure = "ERR max number of clients reached"
	errNotIntProto failure = "ERR Protocol version is not an integer or out of range"
)

// Error messages that Redis does not have.
const (
	errKeyLength  failure = "ERR a key must have 1 to 65535 bytes"
	errLargeReply failure = "ERR the reply would be larger than redis.max_reply allows; ask for less at a time"
	errNotInMulti failure = "ERR Command not allowed inside a transaction"
	errDigest     failure = "ERR IFDEQ and IFDNE are not served: use IFEQ or IFNE"
)

// refusals has the message for each reason why the store refuses a command.
var refusals = map[command.Reason]failure{
	command.NotInteger: errNotInteger,
	command.Overflow:   "ERR increment or decrement would overflow",
	command.TooLong:    errLongString,
	command.WrongType:  errWrongType,
	command.NotFloat:   errNotFloat,
	command.NotFinite:  "ERR increment would produce NaN or Infinity",
}

// refusal returns the failure for a refused result.
func refusal(r *command.Result) failure {
	if r.Reason == command.Full {
		setting := "memory.limit"
		if r.Memory.PerTenant {
			setting = "the tenant's memory_limit, or memory.tenant_limit"
		}
		return failure(fmt.Sprintf("%s %d bytes are needed, %d of %d are in use (%s)",
			errFull, r.RequiredBytes, r.Memory.Bytes, r.Memory.Limit, setting))
	}
	if f, ok := refusals[r.Reason]; ok {
		return f
	}
	return failure("ERR refused: " + r.Reason.String())
}

// undecided returns the failure for a command without a result. Programs can tell the cases apart
// by the first word. After CLUSTERDOWN the command may have run, so a client must not simply repeat
// it. After all others, nothing has changed.
func undecided(err error) failure {
	var f failure
	switch {
	case errors.As(err, &f):
		return f
	case errors.Is(err, command.ErrOutcomeUnknown):
		return failure("CLUSTERDOWN " + err.Error())
	case errors.Is(err, command.ErrUnavailable):
		return failure("TRYAGAIN " + err.Error())
	case errors.Is(err, command.ErrCrossGroup):
		return failure("CROSSSLOT " + err.Error())
	case errors.Is(err, command.ErrReadOnly):
		return failure("MISCONF " + err.Error())
	}
	return failure("ERR " + err.Error())
}

// execAborted returns the failure for a transaction that was discarded without running.
func execAborted(cause failure) failure {
	reason := strings.TrimPrefix(string(cause), "ERR ")
	return failure("EXECABORT Transaction discarded because of: " + reason)
}

func wrongArity(name string) failure {
	return failure("ERR wrong number of arguments for '" + name + "' command")
}

func invalidExpiry(name string) failure {
	return failure("ERR invalid expire time in '" + name + "' command")
}

// shown is how many bytes of a client's input an error message repeats.
const shown = 128

// printable shortens a client's input for an error message.
func printable(b []byte) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' {
			return ' '
		}
		return r
	}, string(b[:min(len(b), shown)]))
}

// unknownCommand returns the failure for an unknown command. Like Redis, it names the command and
// the first bytes of its arguments.
func unknownCommand(args [][]byte) failure {
	var beginning strings.Builder
	for _, arg := range args[1:] {
		if beginning.Len() >= shown {
			break
		}
		fmt.Fprintf(&beginning, "'%s' ", printable(arg))
	}
	return failure(fmt.Sprintf("ERR unknown command '%s', with args beginning with: %s", printable(args[0]), beginning.String()))
}

func unknownSubcommand(container string, sub []byte) failure {
	return failure(fmt.Sprintf("ERR unknown subcommand '%s'. Try %s HELP.", printable(sub), strings.ToUpper(container)))
}
