package cluster

import (
	"encoding/binary"
	"errors"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/coatcheck/coatcheck/sidecar/internal/varint"
)

// Hosts send each other packets. A packet has a head, and items, each about one group. Numbers in
// items are varints. Byte strings have their length first.

// The head has the condition of the sender, the newest format that it reads, and its origin.
const headSize = 1 + 1 + 8

// itemKind is the kind of an item.
type itemKind byte

const (
	itemRaft   itemKind = iota + 1 // a message of the raft core
	itemLead                       // the sender leads: term, the receiver's part, configuration
	itemRoute                      // another host leads the group: host, term
	itemInvite                     // the receiver should make a replica: term, its last id
	itemAccept                     // the sender has made a replica: its id
	itemPull                       // a request for a part of a shard: see pull
	itemPart                       // a part of a shard: see give
	itemStart                      // a cluster begins: the group's first configuration
	itemEvict                      // the sender lacks memory: bytes, tenant
	itemForget                     // a host is gone for good: host, 1 if by force; group 0
	itemClaim                      // the end of the sender's log: see claim
)

// condition describes the sender of a packet.
type condition byte

const (
	isFormed   condition = 1 << iota // it has or had replicas
	isUnfit                          // it should not lead: it is stopping, or its disk is slow
	isLeaving                        // it should have no replicas
	hasEntries                       // its store is not empty, so it should form the cluster
	isForced                         // it takes part in a takeover: see claim
	isCopying                        // it copies groups, so it is slow to answer
)

// errMessage is returned when bytes are not a packet of this version.
var errMessage = errors.New("not a packet of this version")

// envelope is a message of the raft core with additional fields.
type envelope struct {
	*pb.Message

	// sent is when a heartbeat was sent, by the leader's clock in ms. The answer contains the same
	// value. In messages about a change of the leader it is the group's time.
	sent int64
	// offset is the difference between the group's time and the leader's clock, in ms.
	offset int64
}

func appendUint(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendBool(b []byte, is bool) []byte {
	if is {
		return append(b, 1)
	}
	return append(b, 0)
}

func (m *envelope) append(b []byte) []byte {
	b = appendUint(append(b, byte(m.GetType())), m.GetTo(), m.GetFrom(), m.GetTerm(), m.GetLogTerm(),
		m.GetIndex(), m.GetCommit(), m.GetRejectHint())
	b = varint.AppendBytes(appendBool(b, m.GetReject()), m.GetContext())
	b = binary.AppendVarint(binary.AppendVarint(b, m.sent), m.offset)
	b = appendUint(b, uint64(len(m.GetEntries())))
	for _, e := range m.GetEntries() {
		b = appendEntry(b, e)
	}
	return b
}

func appendEntry(b []byte, e *pb.Entry) []byte {
	return varint.AppendBytes(appendUint(append(b, byte(e.GetType())), e.GetTerm(), e.GetIndex()), e.GetData())
}

// leastEntry is the smallest size of an encoded entry.
const leastEntry = 4

// reader reads a packet or a record on disk.
type reader struct{ varint.Reader }

func newReader(b []byte) *reader { return &reader{varint.Reader{B: b, Format: errMessage}} }

func (r *reader) bool() bool { return r.Byte() == 1 }

func (r *reader) string() string { return string(r.Bytes()) }

// group reads the number of a group.
func (r *reader) group() int {
	n := r.Uint()
	if n >= Groups {
		r.Fail("there is no such group")
		return 0
	}
	return int(n)
}

func (r *reader) envelope() envelope {
	kind := pb.MessageType(r.Byte()).Enum()
	var n [7]uint64 // one allocation for all fields
	for i := range n {
		n[i] = r.Uint()
	}
	m := &pb.Message{
		Type: kind, To: &n[0], From: &n[1], Term: &n[2], LogTerm: &n[3], Index: &n[4], Commit: &n[5],
		RejectHint: &n[6], Reject: new(r.bool()),
	}
	if c := r.Bytes(); len(c) > 0 {
		m.Context = c
	}
	x := envelope{Message: m, sent: r.Int(), offset: r.Int()}
	if count := r.Count(leastEntry); count > 0 {
		m.Entries = make([]*pb.Entry, count)
		for i := range m.Entries {
			m.Entries[i] = r.entry()
		}
	}
	return x
}

func (r *reader) entry() *pb.Entry {
	e := &pb.Entry{Type: pb.EntryType(r.Byte()).Enum(), Term: new(r.Uint()), Index: new(r.Uint())}
	e.Data = r.Bytes()
	if e.GetType() > pb.EntryConfChangeV2 {
		r.Fail("an entry is of an unknown kind")
	}
	return e
}

func appendConf(b []byte, c *pb.ConfState) []byte {
	encoded, err := proto.Marshal(pb.EnsureConfState(c))
	if err != nil {
		panic("cluster: encode a configuration: " + err.Error()) // numbers always can be
	}
	return varint.AppendBytes(b, encoded)
}

func (r *reader) conf() *pb.ConfState {
	c := new(pb.ConfState)
	if err := proto.Unmarshal(r.Bytes(), c); err != nil {
		r.Fail("a configuration cannot be read")
	}
	return c
}

// position is the position of an entry in a log.
type position struct{ index, term uint64 }

func (r *reader) position() position { return position{r.Uint(), r.Uint()} }

// base is the beginning of a log. Earlier changes are only in the store.
type base struct {
	position
	conf *pb.ConfState
}

func (x base) append(b []byte) []byte { return appendConf(appendUint(b, x.index, x.term), x.conf) }

func (r *reader) base() base { return base{r.position(), r.conf()} }
