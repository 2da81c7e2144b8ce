package apps

import (
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tools/dev/check"
)

const (
	// changeRows changes a value of each kind that core caches in its own way.
	changeRows = `update_option('blogname', 'new'); update_option('single', 'new'); add_option('added', 'new', '', false);
		add_option('autoloaded', 'new'); delete_option('deleted'); update_post_meta(1, 'stock', 'new'); wp_set_password('new', 1);
		wp_update_post(['ID' => 2, 'post_status' => 'draft']); set_transient('kept', 'new');`
	resetRows = `update_option('blogname', 'old'); update_option('single', 'old', false); delete_option('added'); delete_option('autoloaded');
		update_option('deleted', 'old', false); update_post_meta(1, 'stock', 'old'); wp_set_password('old', 1);
		wp_update_post(['ID' => 2, 'post_status' => 'publish']); delete_transient('kept');`
	readRows = `return json_encode([array_map('get_option', ['blogname', 'single', 'added', 'autoloaded', 'deleted']),
		get_post_meta(1, 'stock', true), wp_check_password('new', get_userdata(1)->user_pass), get_transient('kept'),
		(new WP_Query(['post_type' => 'page', 'post_status' => 'publish']))->post_count])`

	oldRows = `[["old","old",false,false,"old"],"old",false,false,1]`
	newRows = `[["new","new","new","new",false],"new",true,"new",0]`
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
				if got := w.runScript(readRows); got != c.want {
					t.Errorf("%s, a later request reads %s, want %s", name, got, c.want)
				}
			}
		})
	}
	if !testing.Short() {
		cached.checkTransactionSparesOtherEntries()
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
