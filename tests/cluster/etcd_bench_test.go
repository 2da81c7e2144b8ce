package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
)

// startEtcd starts three members, and connects the clients to the leader.
func (bed testbed) startEtcd(b *testing.B) benchTarget {
	b.Helper()
	target := benchTarget{name: "etcd"}
	subnet := harness.ReserveSubnet(b)
	hosts := []string{subnet + ".1", subnet + ".2", subnet + ".3"}
	var peerURLs, members []string
	for _, host := range hosts {
		url := "http://" + bed.startLink(b, host+":2380")
		peerURLs = append(peerURLs, url)
		members = append(members, host+"="+url)
	}
	var conns []etcdConn
	for i, host := range hosts {
		server := bed.startQuorumServer(b, "etcd", "--data-dir", "--name", host, "--initial-cluster", strings.Join(members, ","),
			"--listen-peer-urls", "http://"+host+":2380", "--initial-advertise-peer-urls", peerURLs[i],
			"--listen-client-urls", "http://"+host+":2379", "--advertise-client-urls", "http://"+host+":2379")
		target.pids = append(target.pids, server.PID())
		conns = append(conns, newEtcdConn(b, host+":2379"))
	}
	var leader int
	harness.Eventually(b, waitTimeout, "etcd has a leader", func() (bool, string) {
		leader = slices.IndexFunc(conns, etcdConn.isLeader)
		return leader >= 0, "no leader"
	})
	const leaseSeconds = 3600
	_, err := conns[leader].call("Lease/LeaseGrant", encodeVarint(leaseTTLField, leaseSeconds), encodeVarint(leaseIDField, etcdLeaseID))
	harness.Must(b, err)
	address := bed.startLink(b, conns[leader].address)
	target.clients = newCycleClients(b, func() quorumConn { return newEtcdConn(b, address) })
	return target
}

// etcdLeaseID identifies the lease of all locks. A lease per lock would cost a third commit per cycle.
const etcdLeaseID = 1

// Field numbers and enum values of etcd's v3 API.
const (
	keyField = 1 // in the requests for Range, Put and DeleteRange

	leaseTTLField, leaseIDField                               = 1, 2
	statusHeaderField, statusLeaderField, headerMemberIDField = 1, 4, 2
	txnCompareField, txnSuccessField                          = 1, 2
	txnSucceededField, txnResponsesField                      = 2, 3
	opRangeField, opPutField, opDeleteField                   = 1, 2, 3
	putValueField, putLeaseField                              = 2, 3
	rangeKVsField, kvValueField                               = 2, 5
	compareTargetField, compareKeyField                       = 2, 3
	compareVersionField, compareValueField                    = 4, 7

	compareTargetValue = 3 // the default target is the version
)

// etcdConn is a quorumConn that sends one transaction per step. It speaks gRPC itself, because the
// official client has many dependencies, and the JSON gateway would cost etcd additional CPU time.
type etcdConn struct {
	client  *http.Client
	address string
}

func newEtcdConn(b *testing.B, address string) etcdConn {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	b.Cleanup(transport.CloseIdleConnections)
	return etcdConn{client: &http.Client{Transport: transport, Timeout: waitTimeout}, address: address}
}

func (c etcdConn) isLeader() bool {
	status, err := c.call("Maintenance/Status")
	if err != nil {
		return false // the member is still starting
	}
	return bytes.Equal(findField(status, statusLeaderField), findField(status, statusHeaderField, headerMemberIDField))
}

func (c etcdConn) lockAndRead(id, token string) (string, error) {
	lock := "lock/" + id
	isUnlocked := encodeMessage(txnCompareField, encodeString(compareKeyField, lock), encodeVarint(compareVersionField, 0))
	read := encodeMessage(opRangeField, encodeString(keyField, id))
	acquire := encodeMessage(opPutField,
		encodeString(keyField, lock), encodeString(putValueField, token), encodeVarint(putLeaseField, etcdLeaseID))
	response, err := c.commitTxn(isUnlocked, read, acquire)
	return string(findField(response, txnResponsesField, opRangeField, rangeKVsField, kvValueField)), err
}

func (c etcdConn) writeAndUnlock(id, token, data string) error {
	lock := "lock/" + id
	holdsLock := encodeMessage(txnCompareField,
		encodeVarint(compareTargetField, compareTargetValue), encodeString(compareKeyField, lock), encodeString(compareValueField, token))
	write := encodeMessage(opPutField, encodeString(keyField, id), encodeString(putValueField, data))
	release := encodeMessage(opDeleteField, encodeString(keyField, lock))
	_, err := c.commitTxn(holdsLock, write, release)
	return err
}

// commitTxn executes two operations atomically, or returns errLockConflict if the condition is false.
func (c etcdConn) commitTxn(condition, first, second []byte) ([]byte, error) {
	response, err := c.call("KV/Txn", condition, encodeMessage(txnSuccessField, first), encodeMessage(txnSuccessField, second))
	if err != nil {
		return nil, err
	}
	if findField(response, txnSucceededField) == nil { // false is omitted
		return nil, errLockConflict
	}
	return response, nil
}

// call sends a unary gRPC request with the given fields, and returns the response message.
func (c etcdConn) call(method string, fields ...[]byte) ([]byte, error) {
	const uncompressed = 0
	request := slices.Concat(fields...)
	prefix := binary.BigEndian.AppendUint32([]byte{uncompressed}, uint32(len(request)))
	url := "http://" + c.address + "/etcdserverpb." + method
	response, err := c.client.Post(url, "application/grpc", bytes.NewReader(slices.Concat(prefix, request)))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	if response.Trailer.Get("Grpc-Status") != "0" {
		return nil, fmt.Errorf("%s failed: %v %v", method, response.Header, response.Trailer)
	}
	return body[len(prefix):], nil
}

func encodeVarint(field protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), value)
}

func encodeString(field protowire.Number, value string) []byte {
	return protowire.AppendString(protowire.AppendTag(nil, field, protowire.BytesType), value)
}

func encodeMessage(field protowire.Number, fields ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), slices.Concat(fields...))
}

// findField returns the first value at a path of nested fields, or nil. A varint stays encoded.
func findField(message []byte, path ...protowire.Number) []byte {
	if len(path) == 0 {
		return message
	}
	for {
		field, kind, length := protowire.ConsumeField(message)
		if length < 0 {
			return nil
		}
		if field == path[0] {
			value := message[protowire.SizeTag(field):length]
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			return findField(value, path[1:]...)
		}
		message = message[length:]
	}
}
