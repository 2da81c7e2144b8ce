package apps

import (
	"slices"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	// changeRows changes a value of each kind that core caches in its own way.
	changeRows = `update_option('blogname', 'new'); update_option('single', 'new'); add_option('added', 'new', '', false);
		add_option('autoloaded', 'new'); delete_option('deleted'); update_post_meta(1, 'stock', 'new'); wp_set_password('new', 1);
		wp_update_post(['ID' => 2, 'post_status' => 'draft']); wp_cache_set('row', ['new'], 'plugin', 600);`
	resetRows = `update_option('blogname', 'old'); update_option('single', 'old', false); delete_option('added'); delete_option('autoloaded');
		update_option('deleted', 'old', false); update_post_meta(1, 'stock', 'old'); wp_set_password('old', 1);
		wp_update_post(['ID' => 2, 'post_status' => 'publish']); wp_cache_delete('row', 'plugin');`
	readRows = `return json_encode([array_map('get_option', ['blogname', 'single', 'added', 'autoloaded', 'deleted']),
		get_post_meta(1, 'stock', true), wp_check_password('new', get_userdata(1)->user_pass), array_column([wp_cache_get('row', 'plugin')], 0),
		(new WP_Query(['post_type' => 'page', 'post_status' => 'publish']))->post_count])`

	oldRows = `[["old","old",false,false,"old"],"old",false,[],1]`
	newRows = `[["new","new","new","new",false],"new",true,["new"],0]`
)

// transactionCases have CHANGE in place of changeRows. Another request reads at each pause. A case
// that does not end its request then reads too, from its local cache.
var transactionCases = []struct {
	name, script, want string
	isQuick            bool
}{
	{"commit", `sql('START TRANSACTION'); CHANGE pause(); sql('COMMIT');`, newRows, true},
	{"rollback", `sql('START TRANSACTION'); CHANGE sql('ROLLBACK');`, oldRows, true},
	{"exit", `sql('BEGIN'); CHANGE exit;`, oldRows, true},
	{"commit and exit", `sql('begin work'); CHANGE pause(); sql('/* done */ commit'); exit;`, newRows, false},
	{"fatal error", `sql('BEGIN'); CHANGE str_repeat('x', 1 << 30);`, oldRows, false},
	{"savepoint", "sql('BEGIN', 'SAVEPOINT `a`'); CHANGE sql('SAVEPOINT b', 'ROLLBACK WORK TO SAVEPOINT A', 'COMMIT');", oldRows, false},
	{"later savepoint", `sql('BEGIN'); CHANGE sql('SAVEPOINT a'); update_option('single', 'undone'); sql('ROLLBACK TO a'); pause(); sql('COMMIT');`, newRows, false},
	{"no autocommit, commit", `sql('SET autocommit = 0'); CHANGE pause(); sql('COMMIT');`, newRows, false},
	{"no autocommit, second rollback", `sql('SET @@session.autocommit=OFF', 'COMMIT'); CHANGE sql('ROLLBACK');`, oldRows, false},
	{"no autocommit, exit", `sql('SET SESSION autocommit = 0'); CHANGE exit;`, oldRows, false},
	{"autocommit again", `sql('SET autocommit = 0'); CHANGE pause(); sql('SET autocommit = 1');`, newRows, false},
	{"second begin", `sql('BEGIN'); CHANGE pause(); sql('BEGIN', 'ROLLBACK');`, newRows, false},
	{"chain", `sql('BEGIN', 'COMMIT AND CHAIN'); CHANGE sql('ROLLBACK');`, oldRows, false},
	{"implicit commit", `sql('BEGIN'); CHANGE pause(); sql('DROP TABLE IF EXISTS missing', 'COMMIT');`, newRows, false},
	// The server rolls back by itself, and the statement fails, as in a deadlock.
	{"error", `sql('BEGIN'); CHANGE $wpdb->dbh->rollback(); $wpdb->query('SELECT missing'); sql('COMMIT');`, oldRows, false},
	// wpdb connects again, and repeats the statement.
	{"lost connection", `sql('BEGIN'); CHANGE $wpdb->dbh->query('KILL CONNECTION_ID()'); sql('COMMIT');`, oldRows, true},
	{"earlier lost connection", `sql('BEGIN'); CHANGE $wpdb->dbh->query('KILL CONNECTION_ID()'); sql('SELECT 1', 'COMMIT');`, oldRows, false},
	{"flush", `sql('BEGIN'); CHANGE $wpdb->update($wpdb->postmeta, ['meta_value' => 'new'], ['meta_key' => 'stock']);
		wp_cache_flush_group('post_meta'); pause(); sql('COMMIT');`, newRows, false},
	{"too many keys", `sql('BEGIN'); wp_cache_delete_multiple(range(1, 10001), 'many'); CHANGE sql('ROLLBACK');`, oldRows, false},
}

// checkTransactions ends a transaction in each way, on a site with the cache and on one without.
func (s wordpressFixture) checkTransactions(t *testing.T) {
	cached := s.startSiteWith(t, "transactions", siteConfig{extension: true, workers: 2})
	cached.installDropIn()
	sites := map[string]*wordpress{"with the cache": cached}
	if !testing.Short() { // see check.Slow
		sites["without a cache"] = s.startSiteWith(t, "transactions_control", siteConfig{workers: 2})
	}
	for _, c := range transactionCases {
		t.Run(c.name, func(t *testing.T) {
			if !c.isQuick {
				check.Slow(t)
			}
			for name, w := range sites {
				w.expectScript(resetRows, "")
				w.expectScript(readRows, oldRows)
				own := w.runPausingScript(strings.Replace(c.script, "CHANGE", changeRows, 1)+readRows, func() { w.runScript(readRows) })
				endsEarly := strings.HasSuffix(c.script, "exit;") || c.name == "fatal error"
				if own != c.want && !endsEarly && w == cached { // core's own cache ignores a rollback
					t.Errorf("%s, the request itself reads %s, want %s", name, own, c.want)
				}
				want := c.want
				if w != cached { // a plugin's entry ends with its request
					want = strings.Replace(want, `["new"]`, "[]", 1)
				}
				if got := w.runScript(readRows); got != want {
					t.Errorf("%s, a later request reads %s, want %s", name, got, want)
				}
			}
		})
	}
	if !testing.Short() {
		cached.checkTransactionSparesOtherEntries()
	}
	for name, test := range map[string]func(*testing.T, *wordpress){
		"locks": checkLocksInTransactions, "signal": checkKilledTransaction, "isolation": checkTransactionIsolation, "fills": checkLockIsNoFill,
	} {
		t.Run(name, func(t *testing.T) { test(t, cached) })
	}
}

// lockCases have KEY in place of a new key, and WRITE in place of a row change. other runs at each pause.
// A later request must then find what it would on Redis, unless the entry is a copy of a row.
var lockCases = []struct{ name, before, script, other, want string }{
	{"taken before", "", `wp_cache_add(KEY, 'A', 'g', 60); sql('BEGIN'); WRITE wp_cache_delete(KEY, 'g'); pause(); sql('COMMIT')`, takeLock, "B"},
	{"taken inside", "", `sql('BEGIN'); WRITE wp_cache_add(KEY, 'A', 'g', 60); wp_cache_delete(KEY, 'g'); pause(); sql('COMMIT')`, takeLock, "B"},
	{"taken by another request", `wp_cache_add(KEY, 'A', 'g', 60)`, `sql('BEGIN'); WRITE wp_cache_delete(KEY, 'g'); pause(); sql('COMMIT')`, takeLock, "B"},
	{"released without a TTL", "", `wp_cache_add(KEY, 'A', 'g'); sql('BEGIN'); WRITE wp_cache_delete(KEY, 'g'); pause(); sql('ROLLBACK')`, takeLock, "B"},
	{"rollback", "", `sql('BEGIN'); WRITE wp_cache_add(KEY, 'A', 'g', 60); sql('ROLLBACK')`, "", "A"},
	{"get and add", "", `sql('BEGIN'); WRITE wp_cache_get(KEY, 'g') || wp_cache_add(KEY, 'A', 'g'); sql('ROLLBACK')`, "", "A"},
	{"get and set", "", `sql('BEGIN'); WRITE wp_cache_get(KEY, 'g') || wp_cache_set(KEY, 'A', 'g'); sql('ROLLBACK')`, "", "A"},
	{"too many keys", "", `wp_cache_add(KEY, 'A', 'g', 60); sql('BEGIN'); WRITE wp_cache_delete_multiple(range(1, 10001), 'posts'); sql('COMMIT')`, "", "A"},
	{"transient", `set_transient(KEY, 'A')`, `sql('BEGIN'); WRITE delete_transient(KEY); pause(); sql('COMMIT')`, `set_transient(KEY, 'B')`, "B"},
	{"transient counter", `set_transient(KEY, 4)`, `sql('BEGIN'); WRITE set_transient(KEY, get_transient(KEY) + 1); sql('ROLLBACK')`, "", "5"},
	{"counter", `wp_cache_add(KEY, 4, 'g')`, `sql('BEGIN'); WRITE wp_cache_incr(KEY, 1, 'g'); sql('ROLLBACK')`, "", "5"},
	{"quota", `wp_cache_add(KEY, 5, 'g', 60)`, `sql('BEGIN'); WRITE wp_cache_decr(KEY, 1, 'g'); sql('ROLLBACK')`, "", "4"},
	{"stock, rollback", `wp_cache_add(KEY, 5, 'g')`, `sql('BEGIN'); WRITE wp_cache_decr(KEY, 1, 'g'); sql('ROLLBACK')`, "", ""},
	{"stock, commit", `wp_cache_add(KEY, 5, 'g')`, `sql('BEGIN'); WRITE wp_cache_decr(KEY, 1, 'g'); sql('COMMIT')`, "", "4"},
	{"uncommitted fill", "", `sql('BEGIN'); WRITE ` + fillRow + `; sql('ROLLBACK')`, "", ""},
	{"fill before the commit", "", fillRow + `; sql('BEGIN'); WRITE wp_cache_delete(KEY, 'g'); pause(); sql('COMMIT')`, fillRow, ""},
}

const (
	takeLock = `wp_cache_add(KEY, 'B', 'g', 60)`
	fillRow  = `wp_cache_get(KEY, 'g'); wp_cache_add(KEY, $wpdb->get_var('SELECT 5'), 'g')`
)

func checkLocksInTransactions(t *testing.T, w *wordpress) {
	for _, c := range lockCases {
		expand := strings.NewReplacer("KEY", "'"+c.name+"'", "WRITE", "update_post_meta(1, 'other', uniqid());").Replace
		w.expectScript(expand(c.before), "")
		w.runPausingScript(expand(c.script), func() { w.expectScript(expand(c.other), "") })
		if got := w.runScript(expand(`return wp_cache_get(KEY, 'g') . get_transient(KEY)`)); got != c.want {
			t.Errorf("%s: a later request reads %q, want %q", c.name, got, c.want)
		}
	}
}

// checkKilledTransaction gives the request no chance to clean up, which only core's entries do not need.
func checkKilledTransaction(t *testing.T, w *wordpress) {
	w.expectScript(resetRows, "")
	w.expectScript(readRows, oldRows)
	w.runScript(`sql('BEGIN');` + changeRows + `wp_cache_delete('row', 'plugin'); (function () {` + readRows + `;})(); posix_kill(getmypid(), 9)`)
	if got := w.runScript(readRows); got != oldRows {
		t.Errorf("a later request reads %s, want %s", got, oldRows)
	}
}

// checkTransactionIsolation reads from both sides before the commit, and from outside as soon as it has returned.
func checkTransactionIsolation(t *testing.T, w *wordpress) {
	w.expectScript(resetRows, "")
	var others []string
	own := w.runPausingScript(`sql('BEGIN');`+changeRows+`pause(); update_option('blogdescription', uniqid());
		$own = (function () {`+readRows+`;})(); sql('COMMIT'); pause(); return $own`, func() { others = append(others, w.runScript(readRows)) })
	if own != newRows {
		t.Errorf("the transaction reads %s, want %s", own, newRows)
	}
	if want := []string{strings.Replace(oldRows, "[]", `["new"]`, 1), newRows}; !slices.Equal(others, want) {
		t.Errorf("before and after the commit, others read %s, want %s", others, want)
	}

	// The caller learns of a commit that fails.
	failed := w.runScript(`sql('BEGIN'); update_option('single', 'failed'); $wpdb->suppress_errors(); $count = 0;
		add_filter('query', function ($query) use (&$count) { return ++$count === 2 ? 'SELECT missing' : $query; });
		return json_encode([$wpdb->query('COMMIT'), str_contains($wpdb->last_error, 'missing')])`)
	if failed != "[false,true]" {
		t.Errorf("a failed commit gives %s, want false and its error", failed)
	}
}

// checkLockIsNoFill invalidates a key between its miss and its add.
func checkLockIsNoFill(t *testing.T, w *wordpress) {
	for _, c := range []struct{ value, other, want string }{
		{"0", `wp_cache_flush()`, "[true,1]"},
		{"0", `wp_cache_delete('key', 'fills')`, "[true,1]"},
		{"$wpdb->get_var('SELECT 0')", `wp_cache_delete('key', 'fills')`, "[false,false]"},
	} {
		w.expectScript(`wp_cache_delete('key', 'fills')`, "")
		script := `wp_cache_get('key', 'fills'); $value = ` + c.value + `; pause();
			return json_encode([wp_cache_add('key', $value, 'fills'), wp_cache_incr('key', 1, 'fills')])`
		if got := w.runPausingScript(script, func() { w.expectScript(c.other, "") }); got != c.want {
			t.Errorf("add of %s and incr after %s = %s, want %s", c.value, c.other, got, c.want)
		}
	}
}

func (w *wordpress) checkTransactionSparesOtherEntries() {
	w.t.Helper()
	const write, read = `update_post_meta(1, 'stock', uniqid());`, `return json_encode(array_values(wp_cache_get_multiple(['held', 'filled', 'lock'], 'spared')))`
	w.expectScript(`wp_cache_add('held', 'theirs', 'spared')`, "")
	w.expectScript(`sql('BEGIN'); wp_cache_add('held', 'mine', 'spared');`+write+`sql('ROLLBACK')`, "")
	w.expectScript(`sql('SET autocommit = 0'); wp_cache_set('filled', 'row', 'spared')`, "")
	w.expectScript(`sql('BEGIN'); wp_cache_delete('lock', 'spared'); wp_cache_add('lock', 'mine', 'spared', 60);`+write+`sql('COMMIT')`, "")
	w.expectScript(read, `["theirs","row","mine"]`)
}
