package flood

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	// A flood writes floodLimits times the memory limit. Visitors act between its rounds.
	floodLimits    = 10
	roundsPerLimit = 8
	// formsPerLimit is the resolution with which the survival of idle login forms is measured.
	formsPerLimit = 40

	bots            = 4
	visitorsPerKind = 3
)

// scale is the size of a flood, in bytes.
type scale struct {
	limit int
	// visit is what each visit of a bot stores. It is just below a size class of both allocators.
	visit int
}

func selectScale() scale {
	if check.IsExhaustive() {
		return scale{limit: 8 << 20, visit: 8000}
	}
	return scale{limit: 2 << 20, visit: 8000}
}

// bot is an anonymous client.
type bot struct {
	shop   *shop
	bytes  string // the query parameter that stores one visit's data
	id     string
	visits int
}

// browse sends a request with the bot's cookie, and accepts the new one.
func (b *bot) browse(query ...string) error {
	p, err := b.shop.request(b.id, "browse", query...)
	b.id = p.ID
	return err
}

// attack is a kind of flood. Each visit leaves scale.visit more bytes in the store.
type attack struct {
	name  string
	visit func(*bot) error
	// sparesGuests is set if the attack must not evict even idle sessions without a label.
	sparesGuests bool
}

var attacks = []attack{
	{name: "no cookies", sparesGuests: true, visit: func(b *bot) error {
		b.id = ""
		return b.browse(b.bytes)
	}},
	{name: "returning cookies", visit: func(b *bot) error {
		b.id = ""
		if err := b.browse(b.bytes); err != nil {
			return err
		}
		return b.browse()
	}},
	{name: "growing sessions", visit: func(b *bot) error {
		if b.visits%4 == 0 {
			b.id = ""
		}
		return b.browse(b.bytes)
	}},
	{name: "regenerating IDs", visit: func(b *bot) error {
		if b.visits == 0 {
			return b.browse(b.bytes)
		}
		if err := b.browse("regenerations=1", "delete"); err != nil { // leaves a tombstone
			return err
		}
		return b.browse("regenerations=1") // leaves the data under the old ID
	}},
}

// failures counts how often one kind of operation has failed.
type failures struct {
	attempts, count int
	first           error
}

func (f *failures) record(err error) {
	f.attempts++
	if err == nil {
		return
	}
	f.count++
	if f.first == nil {
		f.first = err
	}
}

func (f *failures) String() string { return fmt.Sprintf("%d/%d", f.attempts-f.count, f.attempts) }

func (f *failures) requireNone(t *testing.T, what string) {
	t.Helper()
	if f.count > 0 {
		t.Errorf("%s: %d of %d failed, first: %v", what, f.count, f.attempts, f.first)
	}
}

// outcome is what the visitors of a shop experienced during a flood.
type outcome struct {
	logins, carts, services, idleUsers, idleGuests, botVisits failures
	// formSurvival is how much flood an idle login form survives, as a multiple of the limit.
	formSurvival float64
}

func (o *outcome) String() string {
	return fmt.Sprintf("logins %v, carts %v, idle users %v, idle guests %v, an idle form survives %.2f limits",
		&o.logins, &o.carts, &o.idleUsers, &o.idleGuests, o.formSurvival)
}

// visitor has a cart. Unless user is empty, the visitor is logged in, which labels the session.
type visitor struct {
	id, user string
	items    int
}

func newVisitors(t *testing.T, s *shop, kind string) (users, guests []*visitor) {
	for n := range visitorsPerKind {
		user := fmt.Sprint(kind, n)
		users = append(users, &visitor{id: s.mustLogIn(t, user), user: user})
		guests = append(guests, &visitor{id: s.mustRequest(t, "", "form").ID})
	}
	for _, v := range slices.Concat(users, guests) {
		harness.Must(t, v.addItem(s))
	}
	return users, guests
}

// addItem adds to the cart, and returns an error if the visitor has lost anything. The visitor then
// goes on with the new session, so that each loss is counted once.
func (v *visitor) addItem(s *shop) error {
	p, err := s.request(v.id, "add")
	if err != nil {
		return err
	}
	if p.User != v.user || p.Items != v.items+1 {
		err = fmt.Errorf("user %q with %d items, want %q with %d", p.User, p.Items, v.user, v.items+1)
	}
	*v = visitor{id: p.ID, user: p.User, items: p.Items}
	return err
}

// flood runs an attack on a shop.
type flood struct {
	scale
	attack
	shop *shop
	bots []*bot

	mu        sync.Mutex // guards the fields below during a round
	outcome   outcome
	sentBytes int
	idleForms []string
}

// claimVisit reserves a visit of a bot, unless the flood has reached untilBytes. It also opens the
// idle forms that are due, which are thus spread evenly over the flood.
func (f *flood) claimVisit(untilBytes int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sentBytes >= untilBytes {
		return false
	}
	f.sentBytes += f.scale.visit
	if len(f.idleForms) < f.sentBytes*formsPerLimit/f.limit {
		form, err := f.shop.request("", "form")
		if err != nil {
			f.outcome.logins.record(err)
		}
		f.idleForms = append(f.idleForms, form.ID)
	}
	return true
}

func (f *flood) runBots(untilBytes int) {
	var wg sync.WaitGroup
	for _, b := range f.bots {
		wg.Go(func() {
			for f.claimVisit(untilBytes) {
				f.shop.pace.Wait(f.scale.visit)
				err := f.attack.visit(b)
				b.visits++
				f.mu.Lock()
				f.outcome.botVisits.record(err)
				f.mu.Unlock()
			}
		})
	}
	wg.Wait()
}

// runRound floods the shop between a visitor's login form and its submission.
func (f *flood) runRound(round int, active []*visitor) {
	form, err := f.shop.request("", "form")
	f.runBots(round * f.limit / roundsPerLimit)
	if err == nil {
		_, err = f.shop.logIn(form.ID, fmt.Sprint("new", round))
	}
	f.outcome.logins.record(err)
	for _, v := range active {
		f.outcome.carts.record(v.addItem(f.shop))
	}
	if f.shop.node != nil {
		f.outcome.services.record(f.shop.useServices(round))
	}
}

// measureFormSurvival counts the idle forms that are left. Forms were opened at a constant rate, so
// their number is proportional to the mean time for which one survives.
func (f *flood) measureFormSurvival() float64 {
	left := 0
	for _, id := range slices.Backward(f.idleForms) {
		if p, err := f.shop.request(id, "view"); err == nil && p.Form {
			left++
		}
	}
	return float64(left) / formsPerLimit
}

func runFlood(t *testing.T, s *shop, size scale, a attack) *outcome {
	f := &flood{scale: size, attack: a, shop: s}
	for range bots {
		f.bots = append(f.bots, &bot{shop: s, bytes: fmt.Sprint("bytes=", size.visit)})
	}
	idleUsers, idleGuests := newVisitors(t, s, "idle")
	activeUsers, activeGuests := newVisitors(t, s, "active")
	for round := 1; round <= floodLimits*roundsPerLimit; round++ {
		f.runRound(round, slices.Concat(activeUsers, activeGuests))
	}
	f.outcome.formSurvival = f.measureFormSurvival()
	for n := range visitorsPerKind {
		f.outcome.idleUsers.record(idleUsers[n].addItem(s))
		f.outcome.idleGuests.record(idleGuests[n].addItem(s))
	}
	return &f.outcome
}

func TestFlood_LeavesTheSiteWorking(t *testing.T) {
	check.Slow(t)
	// The probationary segment has half of the sessions' memory.
	const minRelativeFormSurvival = 0.4
	size := selectScale()
	for _, a := range attacks {
		t.Run(a.name, func(t *testing.T) {
			control := runFlood(t, startRedisShop(t, size.limit), size, a)
			t.Log("Redis:", control)
			control.botVisits.requireNone(t, "bots on Redis")
			forEachPace(t, size.limit, func(t *testing.T, s *shop) {
				got := runFlood(t, s, size, a)
				t.Log("coatcheck:", got)
				got.botVisits.requireNone(t, "bots")
				got.logins.requireNone(t, "new logins")
				got.carts.requireNone(t, "carts of active visitors")
				got.services.requireNone(t, "locks and cache writes")
				got.idleUsers.requireNone(t, "idle labeled sessions")
				if a.sparesGuests {
					got.idleGuests.requireNone(t, "idle sessions without a label")
				}
				if got.formSurvival < minRelativeFormSurvival*control.formSurvival {
					t.Errorf("an idle form survives %.2f limits of flood, and %.2f on Redis", got.formSurvival, control.formSurvival)
				}
				if s.sumMetric("coatcheck_sessions_evicted_total") <= 0 {
					t.Error("the flood did not fill the store")
				}
			})
		})
	}
}

// requireWorkingShop checks a login, the cart of a user who logged in earlier, a lock and the cache.
func requireWorkingShop(t *testing.T, s *shop, user *visitor, order int) {
	t.Helper()
	s.mustLogIn(t, "newcomer")
	harness.Must(t, user.addItem(s))
	harness.Must(t, s.useServices(order))
}

// The session grows until the store rejects it, and then stays as large as it can be.
func TestFlood_OneHugeSessionLeavesTheSiteWorking(t *testing.T) {
	const limit, steps = 4 << 20, 16
	forEachPace(t, limit, func(t *testing.T, s *shop) {
		user := &visitor{id: s.mustLogIn(t, "user"), user: "user"}
		id := s.mustRequest(t, "", "form").ID
		var growth failures
		for step := 1; step <= 2*steps; step++ {
			s.pace.Wait(limit / steps)
			p, err := s.request(id, "browse", fmt.Sprint("bytes=", limit/steps))
			growth.record(err)
			if err == nil {
				id = p.ID
			}
			requireWorkingShop(t, s, user, step)
		}
		t.Log("accepted writes of the huge session:", &growth)
	})
}

func TestFlood_TombstonesLeaveTheSiteWorking(t *testing.T) {
	const tombstoneBytes = 300
	limit, regenerations := 512<<10, 4000
	if check.IsExhaustive() {
		limit, regenerations = 8<<20, 40_000
	}
	forEachPace(t, limit, func(t *testing.T, s *shop) {
		user := &visitor{id: s.mustLogIn(t, "user"), user: "user"}
		var wg sync.WaitGroup
		for range bots {
			id := s.mustRequest(t, s.mustRequest(t, "", "form").ID, "add").ID
			wg.Go(func() {
				b := &bot{shop: s, id: id}
				for range regenerations / bots {
					s.pace.Wait(tombstoneBytes)
					if err := b.browse("regenerations=1", "delete"); err != nil {
						t.Errorf("regenerate: %v", err)
						return
					}
				}
			})
		}
		wg.Wait()
		requireWorkingShop(t, s, user, 1)

		s.node.MustCall("session.end", "all", true)
		user = &visitor{id: s.mustLogIn(t, "user"), user: "user"}
		requireWorkingShop(t, s, user, 2)

		for _, store := range s.node.Stores() {
			store.Restart()
		}
		s.mustLogIn(t, "newcomer")
		harness.Must(t, user.addItem(s))
	})
}

// As on Redis with its default policy, a full cache gives no lock a second holder, and issues no
// order number twice.
func TestFullCache_KeepsLocksAndCountersOfRedisClients(t *testing.T) {
	check.Slow(t)
	const limit, valueSize = 2 << 20, 8000
	forEachPace(t, limit, func(t *testing.T, s *shop) {
		redis := s.node.Redis()
		requireState := func(wantLock string, order int) {
			t.Helper()
			if got := redis.Do("SET", "lock", rand.Text(), "NX", "EX", "600"); got.String() != wantLock {
				t.Errorf("SET NX = %v, want %q", got, wantLock)
			}
			if got := redis.Do("INCR", "orders"); got.Text != strconv.Itoa(order) {
				t.Errorf("INCR = %v, want %d", got, order)
			}
		}
		requireState("+OK", 1)

		cache := s.node.Dial("s")
		value := make([]byte, valueSize)
		rand.Read(value)
		for key := range floodLimits * limit / valueSize {
			s.pace.Wait(valueSize)
			_, err := cache.Call(t.Context(), "kv.set", harness.Params("key", fmt.Sprint("page", key), "value", value, "evictable", true))
			harness.Must(t, err)
		}
		requireState("$null", 2)

		var reply harness.Reply
		for key := 0; key < 2*limit/valueSize && reply.Kind != '-'; key++ {
			s.pace.Wait(valueSize)
			reply = redis.Do("SET", fmt.Sprint("state", key), string(value))
		}
		if !strings.HasPrefix(reply.Text, "OOM") || !strings.Contains(reply.Text, "memory.eviction") {
			t.Errorf("SET beyond the limit = %v, want OOM naming memory.eviction", reply)
		}
		if got := redis.Do("MGET", "lock", "orders"); got.Elements[0].Null || got.Elements[1].Text != "2" {
			t.Errorf("the lock and the counter = %v, want a token and 2", got)
		}
		s.mustLogIn(t, "newcomer")
	})
}
