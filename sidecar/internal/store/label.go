package store

import "unsafe"

// label is a text that an application gave to some sessions, usually the sessions of one user. The
// sessions can be listed and ended by it. Only sessions that have data have a label.
type label struct {
	text     string
	sessions []*session // never empty
}

// setLabel replaces the session's label. An empty text removes it.
func (x *session) setLabel(text string) {
	if x.labelText() == text {
		return
	}
	x.removeLabel()
	if text == "" {
		return
	}
	l := x.space.labels[text]
	if l == nil {
		if x.space.labels == nil {
			x.space.labels = make(map[string]*label)
		}
		l = &label{text: text}
		x.space.labels[text] = l
	}
	x.label, x.place = l, uint32(len(l.sessions))
	l.sessions = append(l.sessions, x)
}

func (x *session) removeLabel() {
	l := x.label
	if l == nil {
		return
	}
	last := l.sessions[len(l.sessions)-1]
	l.sessions[x.place], last.place = last, x.place
	l.sessions[len(l.sessions)-1] = nil
	if l.sessions = l.sessions[:len(l.sessions)-1]; len(l.sessions) == 0 {
		delete(x.space.labels, l.text)
	}
	x.label = nil
}

func (x *session) labelText() string {
	if x.label == nil {
		return ""
	}
	return x.label.text
}

// labelBase is the memory of a label beside its text: the struct, its slot in the map, and its list
// of one session.
const labelBase = int64(unsafe.Sizeof(label{})) + mapSlot + 16

// labelCost returns the memory of a session's label. Sessions with the same label are usually in
// different shards, so each is charged for the whole label.
func labelCost(text int) int64 {
	if text == 0 {
		return 0
	}
	return labelBase + roundUp(text)
}
