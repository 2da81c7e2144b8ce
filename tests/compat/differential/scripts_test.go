package differential

import (
	"maps"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// waiterScripts returns scripts in which request a ends the session while request b waits for it.
func waiterScripts(ending string) map[string]string {
	ended := login + `
		a start
		a write uncommitted 1
		b start & | blocked
		a ` + ending + `
		b resume | true active id1 {user=eve}`
	return map[string]string{
		"waiter's write after " + ending: ended + `
			b write user mallory
			b exit  | 200
			c ini session.use_strict_mode 0
			c start | true active id1 {}`,
		"waiter's regeneration after " + ending: ended + `
			b write n 1
			b regenerate false | true active id? {user=eve&n=1}
			b exit  | 200 cookie=id?
			c start | true active id? {user=eve&n=1}`,
		"waiter's regeneration with deletion after " + ending: ended + `
			b regenerate true | true active id? {user=eve}
			b exit  | 200 cookie=id?
			c start | true active id? {user=eve}`,
		"later arrival beside a waiter after " + ending: ended + `
			c ini session.use_strict_mode 0
			c start | true active id1 {}
			c write n 1
			c exit  | 200
			b write n 2
			b close | true closed id1 {user=eve&n=2}
			b start | true active id1 {n=1}`,
	}
}

// TestScripts covers sequences that the generator reaches rarely or never. Every step has the same
// outcome with all handlers.
func TestScripts(t *testing.T) {
	t.Parallel()
	scripts := map[string]string{
		"write in a destructor": login + `
			a start
			b start & | blocked
			a write_in_destructor cart 1
			a exit   | 200
			b resume | true active id1 {user=eve&cart=1}`,
		"fatal error in the final write": login + `
			a start
			b start & | blocked
			a write_unserializable
			a exit   | * fatal*
			b resume | true active id1 *`,
		"arrival after a regeneration": login + `
			a start
			b ini session.use_strict_mode 1
			a regenerate true
			a exit  | 200 cookie=id2
			b start | true active id3 {}`,
	}
	maps.Copy(scripts, waiterScripts("destroy"))
	maps.Copy(scripts, waiterScripts("regenerate true"))
	reference, candidates := startDeployments(t)
	for name, script := range scripts {
		t.Run(name, func(t *testing.T) { runEverywhere(t, append(candidates, reference), script) })
	}
}

func TestOwner_ExcludesOtherUsersButNotRoot(t *testing.T) {
	check.RequireRoot(t, "run pools as several users")
	t.Parallel()
	owner, other, root := runAs("www-data"), runAs("nobody"), runAs("root")
	for _, h := range []handler{files, extension, composer} {
		t.Run(string(h), func(t *testing.T) {
			// Each request goes to the next pool.
			pools := []harness.PoolConfig{owner, other, root, owner, root, other}
			b := startSite(t, h, "", pools...)
			b.runScript(login + `
				other start | false closed no-id {} warning
				other exit
				root start  | true active id1 {user=eve}
				root write note 1
				root exit   | 200
				owner start | true active id1 {user=eve&note=1}
				owner exit  | 200
				job start
				job destroy | true closed no-id *
				job exit    | 200
				reuse start | true active id1 {}
				reuse exit  | 200`)
		})
	}
}

func TestMaxHold_PassesLockOnAndRejectsLateWrite(t *testing.T) {
	t.Parallel()
	for _, h := range []handler{extension, composer} {
		startSite(t, h, "[lock]\nlease = '100ms'\nmax_hold = '1s'", harness.PoolConfig{}).runScript(login + `
			a start
			a write a 1
			b start | true active id1 {user=eve}
			b exit  | 200
			a exit  | 200 warning
			c start | true active id1 {user=eve}`)
	}
}
