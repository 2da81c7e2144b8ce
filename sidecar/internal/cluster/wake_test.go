package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
)

func TestUpdateWaiters_FlushTenantWakesAllBuckets(t *testing.T) {
	const requester, watcher = 8 << 32, 9 << 32
	var local []waitKey
	sent := make(chan []byte, 1)
	ex := newLeader(t)
	ex.host.Wake = func(keyspace command.Keyspace, session bool, key string) {
		local = append(local, waitKey{keyspace, session, key})
	}
	ex.call = func(_ context.Context, _ uint64, request []byte) ([]byte, error) {
		sent <- request
		return nil, nil
	}
	watched := command.Keyspace{Tenant: "flushed", Bucket: "watched"}
	for _, keyspace := range []command.Keyspace{watched, {Tenant: "other", Bucket: "watched"}} {
		ex.updateWaiters(watcher, &command.GetVersion{Header: command.ForKey(keyspace, []byte("k"))}, command.Result{}, nil)
	}
	flush := &command.FlushTenant{Header: command.ForKey(command.Keyspace{Tenant: "flushed", Bucket: "selected"}, nil)}
	ex.updateWaiters(requester, flush, command.Result{Applied: true}, nil)

	if want := []waitKey{{keyspace: command.Keyspace{Tenant: "flushed"}}}; !slices.Equal(local, want) {
		t.Fatalf("woke %v on the leader, want %v", local, want)
	}
	select {
	case request := <-sent:
		want := appendWakeRequest([]byte{requestWake}, []waitKey{{keyspace: watched, key: "k"}})
		if !slices.Equal(request, want) {
			t.Errorf("sent %q to the subscriber, want %q", request, want)
		}
	case <-time.After(10 * time.Second):
		t.Error("the subscriber was not woken")
	}
}

// Polling would hide a missing wakeup from every test that only waits for the lock.
func TestUpdateWaiters_ReleaseWakesOtherNodes(t *testing.T) {
	const holder, waiter = 8 << 32, 9 << 32
	var local []waitKey
	sent := make(chan []byte, 1)
	ex := newLeader(t)
	ex.host.Wake = func(keyspace command.Keyspace, session bool, key string) {
		local = append(local, waitKey{keyspace: keyspace, session: session, key: key})
	}
	ex.call = func(_ context.Context, node uint64, request []byte) ([]byte, error) {
		if node == waiter {
			sent <- request
		}
		return nil, nil
	}
	header := command.ForKey(command.Keyspace{Tenant: "shop"}, []byte("id"))
	ex.updateWaiters(waiter, &command.SessionOpen{Header: header}, command.Result{Status: command.Busy}, nil)
	ex.updateWaiters(holder, &command.SessionRelease{Header: header}, command.Result{Applied: true}, nil)

	released := []waitKey{{keyspace: header.Keyspace, session: true, key: "id"}}
	if !slices.Equal(local, released) {
		t.Errorf("woke %v on the leader, want %v", local, released)
	}
	select {
	case request := <-sent:
		if want := appendWakeRequest([]byte{requestWake}, released); !slices.Equal(request, want) {
			t.Errorf("sent %q to the waiter's node, want %q", request, want)
		}
	case <-time.After(10 * time.Second):
		t.Error("the waiter's node was not woken")
	}
}
