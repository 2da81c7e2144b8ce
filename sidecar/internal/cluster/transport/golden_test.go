package transport

import (
	"bytes"
	"fmt"
	"net"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

var goldenAddress = Address{
	ID: membership.ServerID("web1"), Node: fmt.Sprintf("%016x", membership.ServerID("web1")),
	Name: "web1", Addr: "10.0.0.1:7947", Gossip: "10.0.0.1:7946",
}

func addUnknownKey(object []byte) []byte { return append([]byte(`{"new":[1],`), object[1:]...) }

func TestHandshake_Golden(t *testing.T) {
	want := greeting{Address: goldenAddress, To: 0x200, MaxFrame: 8 << 20}
	golden := check.Golden(t, "hello", appendFrame(nil, frame{kind: kindHello, body: mustMarshal(want)}))
	f, err := readFrame(bytes.NewReader(golden), len(golden))
	check.Must(t, err)
	for _, body := range [][]byte{f.body, addUnknownKey(f.body)} {
		if got, err := decodeGreeting(body, want.Name); err != nil || got != want {
			t.Errorf("decodeGreeting(%s) = %+v, %v; want %+v", body, got, err, want)
		}
	}
}

func TestGossipMetadata_Golden(t *testing.T) {
	g := gossipDelegate{&Cluster{self: goldenAddress}}
	golden := check.Golden(t, "gossip_metadata", g.NodeMeta(memberlist.MetaMaxSize))
	for _, metadata := range [][]byte{golden, addUnknownKey(golden)} {
		node := &memberlist.Node{Name: goldenAddress.Node + "-01234567", Addr: net.IPv4(10, 0, 0, 1), Port: 7946, Meta: metadata}
		if got, err := g.parseNode(node); err != nil || got != goldenAddress {
			t.Errorf("parseNode(%s) = %+v, %v; want %+v", metadata, got, err, goldenAddress)
		}
	}
}
