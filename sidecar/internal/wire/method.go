package wire

import "strings"

// Method identifies the method of a request.
type Method uint8

// Unknown is the zero Method. Requests for methods that do not exist have it.
const Unknown Method = 0

type method struct {
	name      string
	may, must set
}

// methods has each method and its parameters, in the order of docs/protocol.md. A request must have
// the parameters with a star.
var methods = parseMethods(`unknown
	hello version client pid sapi presence user
	server.ping
	server.status
	server.locks limit
	server.sessions id handle prefix own_user label limit
	server.overview
	server.cancel request_id* count
	server.end_request worker

	cluster.members
	cluster.join address
	cluster.leave
	cluster.forget id* force
	cluster.reload

	session.open id prefix token lease_ms wait_ms policy script
	session.commit id prefix token fence data touch ttl_ms release label revision on_conflict base format merge_keys
	session.regenerate id prefix new_id* token fence revision lease_ms ttl_ms keep_old empty
	session.release id prefix token*
	session.is_locked id prefix token*
	session.destroy id prefix token
	session.exists id prefix
	session.hold prefix
	session.force_release id handle prefix
	session.end id handle prefix own_user label all except

	lock.acquire name* bucket token* lease_ms wait_ms bound shared slots script worker
	lock.renew name* bucket token* lease_ms bound worker
	lock.release name* bucket token*
	lock.info name* bucket token
	lock.list starts_with bucket limit
	lock.force_release name* bucket

	kv.get key* bucket
	kv.mget keys bucket
	kv.set key* bucket value* ttl_ms nx xx ifeq keepttl get
	kv.setnx key* bucket value* ttl_ms
	kv.del key keys bucket
	kv.del_if_eq key* bucket value*
	kv.expire key* bucket ttl_ms
	kv.expire_if_eq key* bucket value* ttl_ms
	kv.persist key* bucket
	kv.ttl key* bucket
	kv.incr_by key* bucket delta ttl_ms missing floor
	kv.append key* bucket value
	kv.getdel key* bucket
	kv.exists key keys bucket
	kv.strlen key* bucket
	kv.scan starts_with bucket cursor count
	kv.flush bucket
	kv.wait key* bucket version timeout_ms`)

func parseMethods(table string) (list []method) {
	for line := range strings.Lines(table) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		m := method{name: words[0]}
		for _, word := range words[1:] {
			name, must := strings.CutSuffix(word, "*")
			bit := set(1) << paramByName[name]
			m.may |= bit
			if must {
				m.must |= bit
			}
		}
		list = append(list, m)
	}
	return list
}

var methodByName = func() map[string]Method {
	m := make(map[string]Method, len(methods))
	for i := range methods[1:] {
		m[methods[i+1].name] = Method(i + 1)
	}
	return m
}()

// Methods returns every method but Unknown, by name.
func Methods() map[string]Method { return methodByName }

func (m Method) String() string { return methods[m].name }
