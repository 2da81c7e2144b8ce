package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/command/commandtest"
)

// soundLabels fails the test unless labels and sessions know each other.
func (sp *space) soundLabels(t testing.TB) {
	t.Helper()
	labelled := 0
	for text, l := range sp.labels {
		for i, x := range l.sessions {
			if labelled++; x.label != l || int(x.place) != i || l.text != text || x.data == nil || sp.sessions[x.key] != x {
				t.Fatalf("label %q has at %d the session %+v", text, i, x)
			}
		}
	}
	for _, x := range sp.sessions {
		if x.label != nil {
			labelled--
		}
	}
	if labelled != 0 {
		t.Fatalf("labels have %d sessions too many", labelled)
	}
}

// labelled returns the handles of the sessions with a label, sorted.
func (d *desk) labelled(label string) (handles []command.Handle) {
	for _, s := range commandtest.Run(d.do, &command.ListSessions{SessionFilter: command.SessionFilter{Label: []byte(label)}, Limit: 1000}).Response.Sessions {
		if s.Label != label {
			d.t.Errorf("session %s has the label %q, want %q", s.Handle, s.Label, label)
		}
		handles = append(handles, s.Handle)
	}
	slices.Sort(handles)
	return handles
}

func (d *desk) wantLabelled(label string, ids ...string) {
	d.t.Helper()
	var want []command.Handle
	for _, id := range ids {
		want = append(want, command.HandleOf(id))
	}
	slices.Sort(want)
	if got := d.labelled(label); !slices.Equal(got, want) {
		d.t.Errorf("sessions with the label %q are %v, want %v", label, got, want)
	}
}

func TestSessionsAreFoundByTheirLabel(t *testing.T) {
	d := newDesk(t)
	put := func(id, data string, label []byte, ttl int64) command.Result {
		return d.do(&command.SessionCommit{Header: forKey(id), Value: []byte(data), Label: label, TTLMillis: ttl})
	}
	for i := range 5 {
		put(fmt.Sprint("id", i), "v", []byte("user:42"), 1000*int64(i+1))
	}
	put("other", "v", []byte("user:4"), 60_000)
	put("none", "v", nil, 60_000)
	d.wantLabelled("user:42", "id0", "id1", "id2", "id3", "id4")

	put("id0", "w", nil, 60_000) // keeps its label
	if r := commandtest.Run(d.do, &command.SessionOpen{Header: forKey("id0")}); r.Response.Label != "user:42" {
		t.Errorf("an opened session has the label %q", r.Response.Label)
	}
	put("id1", "w", []byte(""), 60_000)
	d.do(&command.SessionCommit{Header: forKey("id2"), Touch: true, Label: []byte("user:4"), TTLMillis: 60_000})
	d.do(&command.SessionDestroy{Header: forKey("id3")})
	d.wantLabelled("user:42", "id0", "id4")
	d.wantLabelled("user:4", "id2", "other")

	d.now += 6000
	d.wantLabelled("user:42", "id0")
	put("id4", "new", nil, 60_000) // id4 expired, so this is another session
	d.wantLabelled("user:42", "id0")
	d.sound()
}

func TestALabelBelongsToItsBucketWhenAsked(t *testing.T) {
	d := newDesk(t)
	for _, bucket := range []string{"a", "b"} {
		d.in.Bucket = bucket
		d.do(&command.SessionCommit{Header: forKey("in-" + bucket), Value: []byte("v"), Label: []byte("l"), TTLMillis: 60_000})
	}
	d.wantLabelled("l", "in-a", "in-b")
	r := commandtest.Run(d.do, &command.ListSessions{SessionFilter: command.SessionFilter{Label: []byte("l"), OneBucket: true}, Limit: 9})
	if len(r.Response.Sessions) != 1 || r.Response.Sessions[0].Handle != command.HandleOf("in-b") {
		t.Errorf("in bucket b: %+v", r.Response.Sessions)
	}
	if r := commandtest.Run(d.do, &command.ListSessions{SessionFilter: command.SessionFilter{OneBucket: true}, Limit: 9}); len(r.Response.Sessions) != 1 {
		t.Errorf("all of bucket b: %+v", r.Response.Sessions)
	}
}

// TestTheLabelOfAReplacedSessionDoesNotComeBack: a session that expires is replaced without a
// record of its end, and the new one has no label. That must be so after a restart too.
func TestTheLabelOfAReplacedSessionDoesNotComeBack(t *testing.T) {
	d := newDesk(t)
	log := logOf(d.s)
	d.do(&command.SessionCommit{Header: forKey("id"), Value: []byte("v"), Label: []byte("l"), TTLMillis: 10})
	d.now += 20
	d.do(&command.SessionCommit{Header: forKey("id"), Value: []byte("w"), TTLMillis: 60_000})
	d.s = New(Limits{})
	restore(t, d.s, *log...)
	d.wantLabelled("l")
}

// TestALongLabelIsListedWhileSessionsEnd: sessions that stay are listed, whatever goes meanwhile.
func TestALongLabelIsListedWhileSessionsEnd(t *testing.T) {
	d := newDesk(t)
	const n = 300 * command.Shards
	for i := range n {
		d.do(&command.SessionCommit{
			Header:    forKey(fmt.Append(nil, "id", i)),
			Value:     []byte("v"),
			Label:     []byte("l"),
			TTLMillis: 60_000,
		})
	}
	gone := 0
	c := &command.ListSessions{SessionFilter: command.SessionFilter{Label: []byte("l")}, Limit: n}
	c.Yield = func() bool {
		for range 100 {
			d.do(&command.SessionDestroy{Header: forKey(fmt.Append(nil, "id", 2*gone))})
			gone++
		}
		return true
	}
	listed := map[command.Handle]bool{}
	for _, s := range commandtest.Run(d.do, c).Response.Sessions {
		listed[s.Handle] = true
	}
	for i := 1; i < n; i += 2 {
		if id := fmt.Sprint("id", i); !listed[command.HandleOf(id)] {
			t.Fatalf("%s is not listed; %d are gone", id, gone)
		}
	}
	d.sound()
}
