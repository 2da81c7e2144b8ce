package cluster

import (
	"reflect"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/membership"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/readlease"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/replica"
	"github.com/coatcheck/coatcheck/sidecar/internal/cluster/routing"
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

func TestMessages_Golden(t *testing.T) {
	server := replica.ServerStatus{
		Name: "db1", Zone: "a", State: replica.ServerMember, Alive: true, SinceContact: time.Second,
		Ineligible: true, AwaitsOperator: true, Leaders: 1, Voters: 2, Lagging: 3,
	}
	for name, want := range map[string]any{
		"wake":          &wakeRequest{Keys: []wakeKey{{Tenant: "shop", Bucket: "b", Key: "\xff", Session: true}}},
		"lease_request": &readlease.Request{Holder: 1, SentAt: 2, Acks: []readlease.Ack{{Group: 3, Lease: 4, Seq: 5}}, Release: true},
		"lease_response": &readlease.Response{Holder: 1, SentAt: 2, Updates: []readlease.Update{{
			Group: 3, Lease: 4, Millis: 5, AfterSeq: 6, Stale: []command.Invalidation{{Tenant: "shop", Scope: command.ScopeKey, Hash: 7}},
		}}},
		"relay_header": &relayHeader{Leader: 1},
		"error":        &errorResponse{Message: "not the leader"},
		"view":         &routing.View{ClusterUUID: "uuid", Leaders: []routing.Leader{{Group: 1, Server: 2, Term: 3}}, Electing: 4},
		"admin_request": &adminRequest{
			Status: true, Bootstrap: []string{"db1"}, Change: &membership.Change{Add: "db2", Remove: "db1", Replicas: 3},
			Verify: 1, AcceptDataLoss: true,
		},
		"admin_response": &adminResponse{
			Status: Status{
				Status: replica.Status{
					UUID: "uuid", Version: 1, Replicas: 3, Servers: []replica.ServerStatus{server}, UnderReplicated: 4, Rebalancing: 5,
					CriticalZone: "a",
				},
				Addresses: map[string]string{"db1": "10.0.0.1:7947"}, Agents: []Agent{{ID: 9, Name: "web1"}},
			},
			NextServer: 6, Resumed: 7,
			Verifications: []replica.Verification{{Group: 8, Verdict: replica.VerdictRepaired, Servers: []string{"db1"}}},
		},
	} {
		golden := check.Golden(t, name, command.AppendCBOR(nil, want))
		var extended map[any]any
		_, err := decodeMessage(golden, &extended)
		check.Must(t, err)
		extended[1000] = "a field of a newer version"
		for _, encoded := range [][]byte{golden, command.AppendCBOR(nil, extended)} {
			got := reflect.New(reflect.TypeOf(want).Elem()).Interface()
			if _, err := decodeMessage(encoded, got); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s: decodeMessage(%x) = %+v, %v; want %+v", name, encoded, got, err, want)
			}
		}
	}
}
