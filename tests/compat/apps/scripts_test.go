package apps

import (
	"fmt"
	"slices"
	"strings"
)

// script sends a scenario's requests and returns their outcome.
type script func(alice *visitor, o order) (outcome string)

// prepare puts a book in the visitor's cart and loads a form. It also logs in, unless one of the
// actions to come is a login.
func (v *visitor) prepare(actions ...string) {
	v.t.Helper()
	if slices.ContainsFunc(actions, isLogin) {
		v.visit("prepare")
	} else {
		v.visit("prepare " + v.name)
	}
}

func isLogin(action string) bool { return strings.HasPrefix(action, "login") }

// order is how the responses to two requests reach the browser.
type order string

const (
	inOrder      order = "in order"
	reversed     order = "reversed"
	firstDropped order = "first dropped" // as after a double click, which cancels the first request
)

func (v *visitor) receivePair(first, second response, o order) {
	v.t.Helper()
	switch o {
	case inOrder:
		v.receive(first, second)
	case reversed:
		v.receive(second, first)
	case firstDropped:
		v.receive(second)
	}
}

// alone performs an action without concurrency. The outcome includes what the previous cookies are
// still good for.
func alone(action string) script {
	return func(alice *visitor, _ order) string {
		alice.prepare(action)
		thief := alice.copyCookies()
		alice.visit(action)
		return alice.show() + "; old cookie: " + thief.show()
	}
}

// loseResponse performs an action whose response never arrives.
func loseResponse(action string) script {
	return func(alice *visitor, _ order) string {
		alice.prepare(action)
		alice.fetch(action)
		return alice.show()
	}
}

// logInAgain reloads the form and submits it after the response to a login was lost.
func logInAgain(login string) script {
	return func(alice *visitor, _ order) string {
		alice.prepare(login)
		alice.fetch(login)
		alice.visit("form", login)
		return alice.show()
	}
}

// killWorker kills the worker between an action and the end of its request.
func killWorker(action string) script {
	return func(alice *visitor, _ order) string {
		alice.prepare(action)
		alice.begin(action).killAfterAction()
		return alice.show()
	}
}

// overlap sends the second request after the first has read the session. The second acts after the
// first has ended, whether or not it had to wait for a lock.
func overlap(firstAction, secondAction string) script {
	return func(alice *visitor, o order) string {
		alice.prepare(firstAction, secondAction)
		first := alice.begin(firstAction)
		second := alice.begin(secondAction)
		firstResponse := first.finish()
		secondResponse := second.finish()
		alice.receivePair(firstResponse, secondResponse, o)
		return alice.show()
	}
}

// arriveLate sends a poll with the old cookies after an action has ended, while its response is in
// transit.
func arriveLate(action string) script {
	return func(alice *visitor, o order) string {
		alice.prepare(action)
		first := alice.fetch(action)
		second := alice.fetch("poll")
		alice.receivePair(first, second, o)
		return alice.show()
	}
}

// spendVoucher sends five requests that spend a one-time voucher while an action is running.
func spendVoucher(action string) script {
	return func(alice *visitor, _ order) string {
		alice.prepare(action)
		alice.visit("issue-voucher")
		holder := alice.begin(action)
		var waiters []*pendingRequest
		for range maxOverlap - 1 {
			waiters = append(waiters, alice.begin("spend-voucher"))
		}
		alice.receive(holder.finish())
		spent := 0
		for _, r := range finishAll(waiters...) {
			alice.receive(r)
			if r.Result == "spent" {
				spent++
			}
		}
		return fmt.Sprintf("%s; spent: %d", alice.show(), spent)
	}
}

// alternateVisitors interleaves the requests of two visitors. A long-running worker serves both with
// the same objects.
func alternateVisitors(alice *visitor, _ order) string {
	mallory := newVisitor(alice.t, alice.site, "mallory")
	steps := []struct{ alice, mallory, wantAlice, wantMallory string }{
		{"add book", "add crowbar", "anonymous [book]", "anonymous [crowbar]"},
		{"form", "poll", "anonymous [book]", "anonymous [crowbar]"},
		{"login", "poll", "alice [book]", "anonymous [crowbar]"},
		{"poll", "form", "alice [book]", "anonymous [crowbar]"},
		{"rotate", "login", "alice [book]", "mallory [crowbar]"},
		{"rotate-keep", "add mask", "alice [book]", "mallory [crowbar mask]"},
		{"add pen", "rotate-keep", "alice [book pen]", "mallory [crowbar mask]"},
		{"poll", "logout-invalidate", "alice [book pen]", "anonymous []"},
		{"poll", "poll", "alice [book pen]", "anonymous []"},
	}
	for _, step := range steps {
		alice.expect(step.alice, step.wantAlice)
		mallory.expect(step.mallory, step.wantMallory)
	}
	return alice.show()
}

// followWithStranger sends the first requests of a new visitor directly after Alice's, which may have
// left her session in a worker's handler. Each is repeated, so that it also follows itself.
func followWithStranger(action string) script {
	return func(alice *visitor, _ order) string {
		alice.prepare(action)
		for range 2 {
			alice.expect(action, loggedIn)
		}
		stranger := newVisitor(alice.t, alice.site, "a stranger")
		for range 3 {
			stranger.expect("poll", noSession)
		}
		return alice.show()
	}
}

// expect performs an action and checks as whom the visitor was served.
func (v *visitor) expect(action, want string) {
	v.t.Helper()
	r := v.fetch(action)
	v.receive(r)
	if got := r.String(); got != want {
		v.t.Errorf("%s: %s was served as %q, want %q", action, v.name, got, want)
	}
}
