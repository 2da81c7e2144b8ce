// Package commandtest provides helpers for tests that execute commands.
package commandtest

import (
	"reflect"
	"slices"
	"sync"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

// Reply is the complete outcome of a command.
type Reply[R any] struct {
	command.Result
	Response R
}

// Run executes c with execute and returns its outcome.
func Run[R any](execute func(command.Command) command.Result, c command.Returning[R]) Reply[R] {
	result := execute(c)
	return Reply[R]{result, *c.TypedResponse()}
}

// Args are request fields by name, for tests that range over operations.
type Args map[string]any

// New returns a request populated from args, ignoring fields that the operation lacks.
func New(op command.Op, args Args) command.Command { return Set(op.New(), args) }

// Set assigns args to the matching fields of c and returns c. It panics if no operation
// accepts an argument, so that renaming a field cannot silently weaken a test.
func Set(c command.Command, args Args) command.Command {
	request := reflect.ValueOf(c).Elem()
	for name, value := range args {
		indexes, ok := fieldIndexes()[name]
		if !ok {
			panic("commandtest: no request has a field " + name)
		}
		if index, ok := indexes[c.Op()]; ok {
			field := request.FieldByIndex(index)
			field.Set(reflect.ValueOf(value).Convert(field.Type()))
		}
	}
	return c
}

var fieldIndexes = sync.OnceValue(func() map[string]map[command.Op][]int {
	indexes := make(map[string]map[command.Op][]int)
	for _, op := range command.Ops() {
		for _, field := range reflect.VisibleFields(reflect.TypeOf(op.New()).Elem()) {
			if indexes[field.Name] == nil {
				indexes[field.Name] = make(map[command.Op][]int)
			}
			indexes[field.Name][op] = field.Index
		}
	}
	return indexes
})

// Token returns the lock token of c, or "" if the operation has none.
func Token(c command.Command) string {
	index, ok := fieldIndexes()["Token"][c.Op()]
	if !ok {
		return ""
	}
	return string(reflect.ValueOf(c).Elem().FieldByIndex(index).Bytes())
}

// Value returns the string in c's response, or "" if the operation returns none.
func Value(c command.Command) string {
	if value := command.ValueOf(c); value != nil {
		return string(value.Append(nil))
	}
	return ""
}

// CountListed returns the number of keys, locks or sessions in c's response.
func CountListed(c command.Command) int {
	switch c := c.(type) {
	case *command.Scan:
		return len(c.Response.Keys)
	case *command.RandomKey:
		return min(1, len(c.Response.Key))
	case *command.ListSessions:
		return len(c.Response.Sessions)
	case command.Returning[command.LocksResponse]:
		return len(c.TypedResponse().Locks)
	}
	return 0
}

// SingleKeyOps returns the operations that act on one key.
func SingleKeyOps() []command.Op {
	return slices.DeleteFunc(command.Ops(), func(op command.Op) bool { return !op.SingleKey() })
}
