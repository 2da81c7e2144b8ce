package store

import (
	"unsafe"

	"github.com/coatcheck/coatcheck/sidecar/internal/store/container"
)

// label indexes the sessions that share an application-defined tag, typically a user ID. Invariant:
// every labeled session has data.
type label struct {
	text     string
	sessions []*session // never empty
}

// IndexKey implements container.Keyed.
func (l *label) IndexKey() string { return l.text }

// setLabel replaces the session's label. An empty string removes it.
func (sess *session) setLabel(text string) {
	if sess.labelText() == text {
		return
	}
	sess.removeLabel()
	if text == "" {
		return
	}
	l := sess.keyspace.labels.Get(text)
	if l == nil {
		l = &label{text: text}
		sess.keyspace.labels.Insert(l)
	}
	sess.label = l
	sess.labelIndex = uint32(len(l.sessions))
	l.sessions = append(l.sessions, sess)
}

func (sess *session) removeLabel() {
	l := sess.label
	if l == nil {
		return
	}
	last := l.sessions[len(l.sessions)-1]
	l.sessions[sess.labelIndex] = last
	last.labelIndex = sess.labelIndex
	l.sessions[len(l.sessions)-1] = nil
	l.sessions = container.Shrink(l.sessions[:len(l.sessions)-1])
	if len(l.sessions) == 0 {
		sess.keyspace.labels.Remove(l)
	}
	sess.label = nil
}

func (sess *session) labelText() string {
	if sess.label == nil {
		return ""
	}
	return sess.label.text
}

// labelOverhead covers the label struct, its index slot and a one-element session list.
const labelOverhead = int64(unsafe.Sizeof(label{})) + indexSlot + 16

// labelCost returns the memory usage of a session's label. Sessions with the same label are usually
// in different shards, so each is charged for the whole label.
func labelCost(length int) int64 {
	if length == 0 {
		return 0
	}
	return labelOverhead + allocSize(length)
}
