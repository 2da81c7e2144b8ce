package redis

import (
	"strconv"

	"github.com/tidwall/redcon"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/server"
)

// writer encodes replies in the negotiated RESP version.
type writer struct {
	*server.Conn // the replies go to Out
	resp3        bool
	class        string // prefix of the last error
}

func (w *writer) ok()                 { w.Out = redcon.AppendOK(w.Out) }
func (w *writer) simple(s string)     { w.Out = redcon.AppendString(w.Out, s) }
func (w *writer) int(n int64)         { w.Out = redcon.AppendInt(w.Out, n) }
func (w *writer) bulk(b []byte)       { w.Out = redcon.AppendBulk(w.Out, b) }
func (w *writer) bulkString(s string) { w.Out = redcon.AppendBulkString(w.Out, s) }
func (w *writer) array(n int)         { w.Out = redcon.AppendArray(w.Out, n) }

func (w *writer) bulkStrings(all ...string) {
	for _, s := range all {
		w.bulkString(s)
	}
}

// bulkOrNull writes bytes, or null for nil.
func (w *writer) bulkOrNull(b []byte) {
	if b == nil {
		w.null()
		return
	}
	w.bulk(b)
}

// value writes a value, or null if there is none.
func (w *writer) value(cmd command.Command, r command.Result) {
	if !r.Found {
		w.null()
		return
	}
	value := command.ValueOf(cmd)
	w.header('$', value.Len())
	w.Out = append(value.Append(w.Out), "\r\n"...)
}

func (w *writer) boolInt(b bool) {
	if b {
		w.int(1)
		return
	}
	w.int(0)
}

func (w *writer) nullArray() {
	if w.resp3 {
		w.null()
	} else {
		w.header('*', -1)
	}
}

func (w *writer) null() {
	if w.resp3 {
		w.Out = append(w.Out, "_\r\n"...)
		return
	}
	w.Out = append(w.Out, "$-1\r\n"...)
}

// mapHeader writes the header of a map of n pairs. In RESP2 this is an array with 2n elements.
func (w *writer) mapHeader(n int) {
	if !w.resp3 {
		w.array(2 * n)
		return
	}
	w.header('%', n)
}

// set writes the header of a set of n elements. In RESP2 this is an array.
func (w *writer) set(n int) {
	if !w.resp3 {
		w.array(n)
		return
	}
	w.header('~', n)
}

func (w *writer) header(kind byte, n int) {
	w.Out = strconv.AppendInt(append(w.Out, kind), int64(n), 10)
	w.Out = append(w.Out, "\r\n"...)
}

// verbatim writes a RESP3 verbatim string, or a bulk string in RESP2.
func (w *writer) verbatim(s string) {
	if !w.resp3 {
		w.bulkString(s)
		return
	}
	w.header('=', len("txt:")+len(s))
	w.Out = append(w.Out, "txt:"...)
	w.Out = append(w.Out, s...)
	w.Out = append(w.Out, "\r\n"...)
}

func (w *writer) fail(errReply errorReply) {
	w.Out = redcon.AppendError(w.Out, string(errReply))
	w.class = errReply.class()
}
