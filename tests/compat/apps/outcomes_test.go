package apps

import (
	"cmp"
	"os"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// scenario is a sequence of requests and its outcome at the browser: who is logged in after the
// last response, and with what cart.
type scenario struct {
	name         string
	script       script
	orders       []order // the script runs once for each, if it has responses to reorder
	plainPHPOnly bool
	killsProcess bool

	// want is the outcome with coatcheck, and with every control that locks sessions. wantIn
	// replaces it where an application's own behavior leads to another.
	want   string
	wantIn map[application]string

	// The controls that do not lock can end differently, by losing the changes of one request.
	laravelDrivers string // Laravel's file and Redis drivers
	symfonyRedis   string
	// needsLock means that Laravel's package, too, ends as laravelDrivers unless it locks.
	needsLock bool
}

func (s scenario) expectedOutcome(cfg deploymentConfig) string {
	want := cmp.Or(s.wantIn[cfg.app], s.want)
	switch {
	case cfg.app == laravel && cfg.handler.isControl(), cfg.unlocked && s.needsLock:
		return cmp.Or(s.laravelDrivers, want)
	case cfg.app == symfony && cfg.handler == redisHandler:
		return cmp.Or(s.symfonyRedis, want)
	}
	return want
}

// Alice starts each scenario with a book in her cart, and is logged in unless it has a login.
const (
	loggedIn    = "alice [book]"
	notLoggedIn = "anonymous [book]"
	noSession   = "anonymous []"
)

var (
	onlyInOrder  = []order{inOrder}
	onlyReversed = []order{reversed}
	eitherOrder  = []order{inOrder, reversed}
	anyDelivery  = []order{inOrder, reversed, firstDropped}
)

var scenarios = []scenario{
	{name: "visitors alternate", script: alternateVisitors, want: "alice [book pen]"},
	{name: "stranger after a read-only request", script: followWithStranger("peek"), want: loggedIn},
	{name: "stranger after rotate-keep", script: followWithStranger("rotate-keep"), want: loggedIn},

	// The idioms, one request at a time. Those named "keep" do not delete the old session.
	{name: "login", script: alone("login"), want: loggedIn + "; old cookie: " + noSession},
	{name: "login-keep", script: alone("login-keep"), want: loggedIn + "; old cookie: " + notLoggedIn},
	{name: "rotate", script: alone("rotate"), want: loggedIn + "; old cookie: " + noSession},
	{name: "rotate-keep", script: alone("rotate-keep"), want: loggedIn + "; old cookie: " + loggedIn},
	{name: "logout-clear", script: alone("logout-clear"), want: noSession + "; old cookie: " + noSession},
	{name: "logout-unset", script: alone("logout-unset"), want: notLoggedIn + "; old cookie: " + noSession},
	{name: "logout-invalidate", script: alone("logout-invalidate"), want: noSession + "; old cookie: " + noSession},
	{name: "logout-flash", script: alone("logout-flash"), want: noSession + " goodbye; old cookie: " + noSession},
	{name: "logout-destroy", script: alone("logout-destroy"), plainPHPOnly: true, want: noSession + "; old cookie: " + noSession},
	{name: "logout-cookie", script: alone("logout-cookie"), plainPHPOnly: true, want: noSession + "; old cookie: " + noSession},

	// Lost responses.
	{name: "lost login, then another", script: logInAgain("login"), want: "alice []"},
	{name: "lost login-keep, then another", script: logInAgain("login-keep"), want: loggedIn},
	{name: "lost rotate", script: loseResponse("rotate"), want: noSession},
	{name: "lost rotate-keep", script: loseResponse("rotate-keep"), want: loggedIn},
	{name: "lost logout-unset", script: loseResponse("logout-unset"), want: noSession},

	// Killed workers.
	{name: "killed after logout-unset", script: killWorker("logout-unset"), killsProcess: true, want: noSession},
	{name: "killed after logout-invalidate", script: killWorker("logout-invalidate"), killsProcess: true, want: noSession},
	{name: "killed after logout-destroy", script: killWorker("logout-destroy"), killsProcess: true, plainPHPOnly: true, want: noSession},
	{
		// The frameworks write the session before they respond.
		name: "killed after the response to logout-unset", script: alone("logout-unset then crash"), killsProcess: true,
		plainPHPOnly: true, want: noSession + "; old cookie: " + noSession,
	},
	{name: "killed after rotate", script: killWorker("rotate"), killsProcess: true, want: noSession},
	{name: "killed after rotate-keep", script: killWorker("rotate-keep"), killsProcess: true, want: loggedIn},

	// Two requests that both regenerate.
	{name: "double login", script: overlap("login", "login"), orders: anyDelivery, want: loggedIn},
	{name: "double login-keep", script: overlap("login-keep", "login-keep"), orders: anyDelivery, want: loggedIn},
	{name: "double rotate", script: overlap("rotate", "rotate"), orders: anyDelivery, want: loggedIn},
	{name: "double rotate-keep", script: overlap("rotate-keep", "rotate-keep"), orders: eitherOrder, want: loggedIn},
	{name: "double logout", script: overlap("logout-invalidate", "logout-invalidate"), orders: anyDelivery, want: noSession},
	// The second request still sees the login, and carries it to a new ID.
	{name: "rotate during logout", script: overlap("logout-invalidate", "rotate"), orders: onlyInOrder, want: loggedIn},
	{name: "rotate during logout", script: overlap("logout-invalidate", "rotate"), orders: onlyReversed, want: noSession},

	// A poll that waits. With Laravel's drivers, it restores the old session and its cookie.
	{
		name: "poll during login", script: overlap("login", "poll"), orders: onlyInOrder,
		want: loggedIn, laravelDrivers: notLoggedIn,
	},
	{name: "poll during login", script: overlap("login", "poll"), orders: onlyReversed, want: loggedIn},
	{
		name: "poll during login-keep", script: overlap("login-keep", "poll"), orders: onlyInOrder,
		want: loggedIn, laravelDrivers: notLoggedIn, needsLock: true,
	},
	{name: "poll during login-keep", script: overlap("login-keep", "poll"), orders: onlyReversed, want: loggedIn},
	{name: "poll during rotate", script: overlap("rotate", "poll"), orders: eitherOrder, want: loggedIn},
	{name: "poll during rotate-keep", script: overlap("rotate-keep", "poll"), orders: eitherOrder, want: loggedIn},
	{
		name: "poll during logout-clear", script: overlap("logout-clear", "poll"), orders: onlyInOrder,
		want: noSession, laravelDrivers: loggedIn,
	},
	{
		name: "poll during logout-unset", script: overlap("logout-unset", "poll"), orders: onlyInOrder,
		want: notLoggedIn, laravelDrivers: loggedIn,
	},
	{name: "poll during logout-unset", script: overlap("logout-unset", "poll"), orders: onlyReversed, want: notLoggedIn},
	{
		name: "poll during logout-flash", script: overlap("logout-flash", "poll"), orders: onlyInOrder,
		want: noSession + " goodbye", laravelDrivers: loggedIn,
	},
	{
		name: "poll during logout-flash", script: overlap("logout-flash", "poll"), orders: onlyReversed,
		want: noSession + " goodbye",
	},
	{
		name: "poll during logout-destroy", script: overlap("logout-destroy", "poll"), orders: eitherOrder,
		plainPHPOnly: true, want: noSession,
	},
	{
		name: "poll during logout-cookie", script: overlap("logout-cookie", "poll"), orders: eitherOrder,
		plainPHPOnly: true, want: noSession,
	},

	// A write that waits.
	{
		name: "write during write", script: overlap("add pen", "add ink"), orders: eitherOrder,
		want: "alice [book pen ink]", laravelDrivers: "alice [book ink]", symfonyRedis: "alice [book ink]", needsLock: true,
	},
	{
		name: "write during login", script: overlap("login", "add pen"), orders: onlyInOrder,
		want: loggedIn, laravelDrivers: "anonymous [book pen]",
	},
	{
		// Laravel's drivers keep the write at the cost of the rotation: the deleted ID is valid again.
		name: "write during rotate", script: overlap("rotate", "add pen"), orders: onlyInOrder,
		want: loggedIn, laravelDrivers: "alice [book pen]",
	},
	{
		name: "write during logout", script: overlap("logout-invalidate", "add pen"), orders: onlyInOrder,
		want: noSession, laravelDrivers: "alice [book pen]",
	},

	// A login or logout that waits.
	{
		name: "login during write", script: overlap("add pen", "login"), orders: onlyInOrder,
		want: "alice [book pen]", laravelDrivers: loggedIn, symfonyRedis: loggedIn, needsLock: true,
	},
	{
		// Laravel repeats the old cookie, and the poll has ended before the ID changes.
		name: "login during poll", script: overlap("poll", "login"), orders: onlyReversed,
		want: loggedIn, wantIn: map[application]string{laravel: noSession},
	},
	{name: "logout during poll", script: overlap("poll", "logout-invalidate"), orders: eitherOrder, want: noSession},

	// A poll that has the old cookie but arrives too late to wait. Laravel repeats that cookie. In
	// strict mode, which Symfony uses, the response replaces or deletes it.
	{
		name: "poll after login", script: arriveLate("login"), orders: onlyInOrder,
		want: loggedIn, wantIn: map[application]string{strictPHP: noSession, laravel: noSession, symfony: noSession},
	},
	{name: "poll after login", script: arriveLate("login"), orders: onlyReversed, want: loggedIn},
	{
		name: "poll after login-keep", script: arriveLate("login-keep"), orders: onlyInOrder,
		want: loggedIn, wantIn: map[application]string{laravel: notLoggedIn},
	},
	{name: "poll after rotate-keep", script: arriveLate("rotate-keep"), orders: eitherOrder, want: loggedIn},
	{name: "poll after logout", script: arriveLate("logout-invalidate"), orders: eitherOrder, want: noSession},

	// Waiters take the lock in turn and see each other's writes.
	{
		name: "voucher during poll", script: spendVoucher("poll"),
		want: spentOnce, laravelDrivers: spentByAll, symfonyRedis: spentByAll, needsLock: true,
	},
	{
		name: "voucher during rotate", script: spendVoucher("rotate"),
		want: spentOnce, laravelDrivers: spentByAll, symfonyRedis: spentByAll, needsLock: true,
	},
	{
		name: "voucher during rotate-keep", script: spendVoucher("rotate-keep"),
		want: spentOnce, laravelDrivers: spentByAll, symfonyRedis: spentByAll, needsLock: true,
	},
}

const (
	spentOnce  = loggedIn + "; spent: 1"
	spentByAll = loggedIn + "; spent: 5"
)

// Every scenario runs against each of coatcheck's four handlers and against the handlers that they
// replace, so the controls verify the table.
func TestOutcomes_MatchControls(t *testing.T) {
	t.Parallel()
	harness.RequirePHP(t)
	var cluster *harness.Cluster
	var redisSocket string
	if !testing.Short() {
		cluster = harness.StartCluster(t, "")
		redisSocket = harness.StartRedis(t)
		harness.Must(t, os.Chmod(redisSocket, 0o777))
	}
	for _, cfg := range append(listDeployments(), listUnlockedDeployments()...) {
		t.Run(cfg.String(), func(t *testing.T) {
			if !cfg.isQuick() {
				check.Slow(t)
			}
			t.Parallel()
			site := startDeployment(t, cfg, cluster, redisSocket)
			for _, s := range scenarios {
				if cfg.app.isPlainPHP() || !s.plainPHPOnly {
					runScenario(t, site, s)
				}
			}
		})
	}
}

func runScenario(t *testing.T, site *deployment, s scenario) {
	orders := s.orders
	if orders == nil {
		orders = onlyInOrder
	}
	for _, o := range orders {
		name := s.name
		if s.orders != nil {
			name += ", " + string(o)
		}
		t.Run(name, func(t *testing.T) {
			got := s.script(newVisitor(t, site, "alice"), o)
			isOutcomeOfOldDriver := site.writesOldStore && site.app == laravel && got == s.laravelDrivers
			if want := s.expectedOutcome(site.deploymentConfig); got != want && !isOutcomeOfOldDriver {
				t.Errorf("outcome %q, want %q", got, want)
			}
		})
	}
}
