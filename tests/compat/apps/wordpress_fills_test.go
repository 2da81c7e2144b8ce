package apps

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// race is a reader that overlaps a writer. Its fields are PHP code.
type race struct {
	name string
	// write uses $value, which is "old" before the race and "new" in it.
	write string
	// read is an expression. warm runs before it, in the same request and in an earlier one.
	read, warm string
}

const (
	setTitle = `wp_update_post(['ID' => 1, 'post_title' => $value])`
	setTags  = `wp_set_post_tags(1, [$value])`
	// readTags takes the relationships that a query has primed.
	readTags = `wp_list_pluck(get_the_terms(get_posts(['include' => [1]])[0], 'post_tag'), 'name')`
)

var siteRaces = []race{
	{name: "password", write: `wp_set_password($value, 1)`, read: `wp_check_password('new', get_user_by('login', 'admin')->user_pass)`},
	{name: "logout", read: `WP_Session_Tokens::get_instance(1)->verify('token')`, write: `$tokens = WP_Session_Tokens::get_instance(1);
		$value === 'old' ? $tokens->update('token', ['expiration' => time() + 3600]) : $tokens->destroy_all()`},
	{name: "email", write: `wp_update_user(['ID' => 1, 'user_email' => "$value@example.org"])`, read: `(bool) email_exists('old@example.org')`},
	{name: "post", write: setTitle, read: `get_post(1)->post_title`},
	{name: "post in a query", write: setTitle, read: `wp_list_pluck((new WP_Query(['p' => 1]))->posts, 'post_title')`},
	{name: "search", write: setTitle, read: `(new WP_Query(['s' => 'new', 'post_type' => 'post']))->found_posts`},
	{
		name: "deleted post", warm: `get_post(90)`, read: `[count(get_pages()), (bool) get_post(90)]`,
		write: `$value === 'old' ? get_post(90) || wp_insert_post(['import_id' => 90, 'post_title' => 'x', 'post_type' => 'page', 'post_status' => 'publish'])
			: wp_delete_post(90, true)`,
	},
	{name: "meta", write: `update_post_meta(1, 'stock', $value)`, read: `get_post_meta(1, 'stock', true)`},
	{name: "option", write: `update_option('single', $value, false)`, read: `get_option('single')`},
	{name: "autoloaded option", write: `update_option('blogname', $value)`, read: `wp_cache_flush_group('options') ? get_option('blogname') : ''`},
	{name: "deleted option", write: `$value === 'old' ? update_option('gone', 'old', false) : delete_option('gone')`, read: `get_option('gone')`},
	{name: "added option", write: `$value === 'old' ? delete_option('added') : add_option('added', 'new', '', false)`, read: `get_option('added')`},
	{name: "term", write: `wp_update_term(1, 'category', ['name' => $value])`, read: `get_term(1)->name`},
	{name: "term in a query", write: `wp_update_term(1, 'category', ['name' => $value])`, read: `get_terms(['taxonomy' => 'category', 'fields' => 'names'])`},
	{name: "tags", write: setTags, read: readTags},
	{name: "tags from an earlier query", write: setTags, warm: `wp_get_object_terms(1, 'post_tag')`, read: `wp_list_pluck(get_the_terms(1, 'post_tag'), 'name')`},
	{name: "comment", write: `wp_update_comment(['comment_ID' => 1, 'comment_content' => $value])`, read: `get_comment(1)->comment_content`},
	{name: "comments", write: `wp_set_comment_status(1, $value === 'old' ? 'approve' : 'hold')`, read: `array_column(get_comments(['post_id' => 1]), 'comment_approved')`},
	{name: "transaction", write: `update_post_meta(1, 'stock', $value)`, read: `[sql('BEGIN', 'SELECT * FROM wp_postmeta'), get_post_meta(1, 'stock', true), sql('COMMIT')]`},
}

var networkRaces = []race{
	{name: "network option", write: `update_site_option('shared', $value)`, read: `get_site_option('shared')`},
	{name: "site", write: `update_blog_status(2, 'archived', (int) ($value === 'new'))`, read: `get_site(2)->archived`},
	{name: "site details", write: `update_blog_option(2, 'blogname', $value)`, read: `get_blog_details(2)->blogname`},
	{
		name: "post of another site", write: `switch_to_blog(2); ` + setTitle,
		read: `[switch_to_blog(2), get_post(1)->post_title, restore_current_blog()]`,
	},
}

// pauseAfterStatement pauses the request after its nth SQL statement from here on, or at once for 0.
const pauseAfterStatement = `$left = %d; $left || pause();
	add_filter('log_query_custom_data', function ($data) use (&$left) { --$left || pause(); return $data; });`

// checkRaces stops each reader after each of its statements while the other host writes.
func checkRaces(t *testing.T, reader, writer, control *wordpress, races []race) {
	reader.setOverride("save-queries", "")
	for _, r := range races {
		read := r.warm + "; return json_encode(" + r.read + ")"
		write := func(value string) string { return "$value = '" + value + "'; " + r.write + ";" }
		control.expectScript(write("old"), "")
		old := control.runScript(read)
		control.expectScript(write("new"), "")
		want := control.runScript(read)
		if want == old {
			t.Fatalf("%s: the write does not change %s", r.name, old)
		}
		for statement, hasPaused := 0, true; hasPaused; statement++ {
			writer.expectScript(write("old")+"wp_cache_flush(); wp_load_alloptions();"+r.warm, "")
			hasPaused = false
			reader.runPausingScript(r.warm+";"+fmt.Sprintf(pauseAfterStatement, statement)+r.read, func() {
				hasPaused = true
				writer.expectScript(write("new"), "")
			})
			if !hasPaused && statement < 2 && r.warm == "" {
				t.Errorf("%s: the reader has sent no statement", r.name)
			}
			if got := reader.runScript(read); hasPaused && got != want {
				t.Errorf("%s, stopped after statement %d: a later request reads %s, and %s without a cache", r.name, statement, got, want)
			}
		}
	}
}

// startRacingHosts starts two hosts with the cache, and a site without.
func (s wordpressFixture) startRacingHosts(t *testing.T, name string, cfg siteConfig) (reader, writer, control *wordpress) {
	cfg.workers = 2
	reader, writer = s.startTwoHosts(t, name, cfg)
	if cfg.cluster == nil {
		writer.setOverride("socket", reader.Socket())
	}
	reader.installDropIn()
	writer.copyDropIn(pluginDropIn)
	return reader, writer, s.startSiteWith(t, name+"_control", siteConfig{workers: 1})
}

func (s wordpressFixture) checkSlowReaders(t *testing.T) {
	reader, writer, control := s.startRacingHosts(t, "fills", siteConfig{extension: true})
	if testing.Short() { // see check.Slow
		checkRaces(t, reader, writer, control, siteRaces[:1])
		return
	}
	checkRaces(t, reader, writer, control, siteRaces)
	if reader.Cluster == nil && reader.Metric("coatcheck_fills_refused_total") == 0 {
		t.Error("no refused fill was counted")
	}
	checkManyPosts(reader, writer, func() { reader.Restart() })
}

func (s wordpressFixture) checkSlowReadersInNetwork(t *testing.T) {
	reader, writer, control := s.startRacingHosts(t, "fills_network", siteConfig{})
	for _, w := range []*wordpress{reader, control} {
		w.runPHP(filepath.Join(w.app, "make-network.php"))
		w.newBrowser().expectBody("/?probe=flush", "flushed")
		w.newBrowser().expectBody("/?probe=second-site", "2")
	}
	writer.setOverride("network", "")
	races := siteRaces[:4]
	if check.IsExhaustive() {
		races = siteRaces
	}
	checkRaces(t, reader, writer, control, append(networkRaces, races...))
}

func (s wordpressFixture) checkSlowReadersInCluster(t *testing.T) {
	cluster := harness.StartCluster(t, "")
	reader, writer, control := s.startRacingHosts(t, "fills_cluster", siteConfig{extension: true, cluster: cluster})
	races := siteRaces[:2]
	if check.IsExhaustive() {
		races = siteRaces
	}
	checkRaces(t, reader, writer, control, races)
	cluster.AwaitBalance()
	checkManyPosts(reader, writer, func() {
		cluster.Servers[0].Kill()
		cluster.AwaitFailover()
		(&liveSite{t: t, hosts: []*wordpress{reader, writer}}).awaitDaemons()
	})
}

// checkManyPosts loses the memory of invalidations while a reader is stopped. The posts lie in all groups.
func checkManyPosts(reader, writer *wordpress, loseInvalidations func()) {
	reader.t.Helper()
	const posts, ids = 40, "range(101, 140)"
	const read = `_prime_post_caches(` + ids + `, false, false); return implode(array_map(fn ($id) => get_post($id)->post_title, ` + ids + `))`
	writer.expectScript(`foreach (`+ids+` as $id) { $wpdb->insert($wpdb->posts, ['ID' => $id, 'post_title' => 'o']); }`, "")
	reader.runPausingScript(fmt.Sprintf(pauseAfterStatement, 1)+read, func() {
		writer.expectScript(`sql("UPDATE wp_posts SET post_title = 'n' WHERE ID > 100"); wp_cache_delete_multiple(`+ids+`, 'posts')`, "")
		loseInvalidations()
	})
	reader.expectScript(read, strings.Repeat("n", posts))
	reader.expectScript(`return count(array_filter(wp_cache_get_multiple(`+ids+`, 'posts')))`, fmt.Sprint(posts))
}
