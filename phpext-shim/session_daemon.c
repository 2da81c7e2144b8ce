#include "session.h"
#include "php_coatcheck.h"
#include "php_coatcheck_compat.h"
#include "SAPI.h"
#include "ext/hash/php_hash.h"

/* Used when session.gc_maxlifetime is 0 or less, because the session would expire before it is
 * read. This is PHP's default. */
#define COAT_DEFAULT_LIFETIME_S 1440
#define COAT_MAX_LIFETIME_S (100 * 365 * 86400LL)

bool coat_is_current(const coat_session *session, zend_string *id)
{
	return strcmp(session->id, ZSTR_VAL(id)) == 0;
}

/* Begins a request about a session. It may wait for a starting daemon as long as for the lock. */
static coat_buffer *coat_session_request(const coat_session *session, coat_batch *batch, const char *method,
	const char *id, bool with_token, coat_error *err)
{
	coat_buffer *out;

	coat_batch_begin(batch, &session->settings, err);
	batch->wait_ms = session->settings.lock_wait_ms;
	out = coat_request(batch, method, strlen(method));
	coat_put_string(out, "id", id, strlen(id));
	if (session->settings.prefix_length > 0) {
		coat_put_string(out, "prefix", session->settings.prefix, session->settings.prefix_length);
	}
	coat_put_string(out, "token", with_token ? session->token : NULL, COAT_TOKEN_LENGTH);
	return out;
}

/* Sends a request about a session. A request for the lock that times out is canceled, so its
 * token needs no release. */
static bool coat_session_exchange(coat_session *session, coat_batch *batch)
{
	coat_exchange(batch);
	if ((batch->err->kind == COAT_ERROR_TIMEOUT && batch->locks) || batch->err->kind == COAT_ERROR_PROTOCOL) {
		coat_give_up(session);
	}
	return batch->err->kind == COAT_ERROR_NONE;
}

void coat_give_up(coat_session *session)
{
	if (session->token_out && session->pid == coat_pid) {
		coat_presence_end(&coat_connection_for(session->settings.socket)->presence, COAT_SESSION_LOCK);
		session->token_out = false;
	}
}

/* Called when the token no longer holds a lock in the daemon. */
static void coat_lock_is_over(coat_session *session)
{
	if (session->token_out) {
		coat_connection_for(session->settings.socket)->locks &= ~COAT_SESSION_LOCK;
		coat_give_up(session);
	}
}

void coat_set_data(coat_session *session, zend_string *data)
{
	if (session->data) {
		zend_string_release(session->data);
	}
	session->data = data;
}

bool coat_ask(coat_session *session, const char *method, const char *id, bool with_token, coat_error *err)
{
	coat_value answer;
	coat_batch batch;

	coat_session_request(session, &batch, method, id, with_token, err);
	batch.no_bridge = strcmp(method, "session.release") == 0; /* not worth a wait */
	if (!coat_session_exchange(session, &batch)) {
		return false;
	}
	if (with_token) {
		coat_lock_is_over(session);
	}
	if (!coat_read(&batch.result, &answer) || answer.type != COAT_BOOL) {
		coat_error_set(err, COAT_ERROR_PROTOCOL, "%s: the response is not a boolean", method);
	}
	return err->kind == COAT_ERROR_NONE && answer.number;
}

bool coat_confirm_lock(const coat_session *session)
{
	coat_value is_locked;
	coat_batch batch;
	coat_error err;

	if (!session->locked || !session->token_out || session->pid != coat_pid) {
		return false;
	}
	coat_session_request(session, &batch, "session.is_locked", session->id, true, &err);
	return coat_exchange(&batch) && coat_read(&batch.result, &is_locked) && is_locked.number;
}

void coat_release(coat_session *session)
{
	coat_error err;

	if (session->token_out && session->pid == coat_pid) {
		coat_ask(session, "session.release", session->id, true, &err);
		coat_give_up(session);
	}
}

static bool coat_new_token(coat_session *session)
{
	unsigned char random[COAT_TOKEN_LENGTH / 2];

	if (php_random_bytes_silent(random, sizeof(random)) == FAILURE) {
		coat_error_set(&session->err, COAT_ERROR_INTERNAL, "failed to generate a random lock token");
		return false;
	}
	php_hash_bin2hex(session->token, random, sizeof(random));
	return true;
}

/* Other clients see only the script file, because paths and queries can contain secrets. */
static void coat_put_page(coat_buffer *out)
{
	const char *script = SG(request_info).path_translated ? SG(request_info).path_translated : "";

	coat_put_string(out, "script", script, MIN(strlen(script), COAT_SCRIPT_MAX));
}

/* Stores the reason why the lock was not granted, for warnings. */
static void coat_describe_holder(coat_session *session, coat_cursor answer)
{
	coat_cursor holder = coat_find(answer, "holder");
	char sapi[32], script[COAT_SCRIPT_MAX + 1];

	if (!holder.at) {
		/* The daemon reports no holder if the lock was released a moment ago. */
		snprintf(session->holder, sizeof(session->holder), "other requests are ahead in the lock queue");
		return;
	}
	coat_get_text(holder, "sapi", sapi, sizeof(sapi));
	coat_get_text(holder, "script", script, sizeof(script));
	snprintf(session->holder, sizeof(session->holder), "pid " ZEND_LONG_FMT " (%s, %s) has held the lock for %.1f s",
		(zend_long)coat_get(holder, "pid", COAT_INT).number, sapi[0] ? sapi : "unknown SAPI",
		script[0] ? script : "unknown script", (double)coat_get(holder, "held_ms", COAT_INT).number / 1000);
}

void coat_label_set(coat_label *label, const char *text, size_t length, bool is_new)
{
	label->length = MIN(length, sizeof(label->text));
	memcpy(label->text, text, label->length);
	label->is_new = is_new;
}

static bool coat_take_open(coat_session *session, coat_cursor result)
{
	coat_value locked = coat_get(result, "locked", COAT_BOOL), found = coat_get(result, "found", COAT_BOOL);
	coat_value fence = coat_get(result, "fence", COAT_INT), data = coat_get(result, "data", COAT_STRING);
	coat_value label = coat_get(result, "label", COAT_STRING);

	if (!locked.type || !found.type || !fence.type || (found.number && !data.type)) {
		coat_error_set(
			&session->err, COAT_ERROR_PROTOCOL, "session.open: the response is missing locked, found, fence or data");
		return false;
	}
	session->locked = locked.number;
	session->record = found.number ? COAT_RECORD_STORED : COAT_RECORD_MISSING;
	if (coat_get(result, "ended", COAT_BOOL).number) {
		session->record = COAT_RECORD_ENDED;
		session->wants_lock = false;
	}
	session->revision = (zend_long)coat_get(result, "revision", COAT_INT).number;
	session->fence = (zend_long)fence.number;
	if (!session->locked) {
		coat_lock_is_over(session);
	}
	if (!session->label.is_new) {
		coat_label_set(&session->label, label.bytes, (size_t)label.number, false);
	}
	/* This may bail out. */
	coat_set_data(session, zend_string_init_fast(data.bytes, (size_t)data.number));
	session->is_read = true;
	return true;
}

bool coat_send_open(coat_session *session, bool lock)
{
	const char *policy = coat_lock_failure_name(session->settings.lock_failure);
	bool was_out = session->token_out, is_open;
	coat_cursor answer;
	coat_buffer *out;
	coat_batch batch;

	session->is_read = false;
	session->wants_lock = lock;
	session->locked = false;
	session->token_out = was_out || lock;
	out = coat_session_request(session, &batch, "session.open", session->id, lock, &session->err);
	if (lock) {
		batch.locks = COAT_SESSION_LOCK;
		coat_put_int(out, "lease_ms", session->settings.lock_lease_ms);
		coat_put_int(out, "wait_ms", session->settings.lock_wait_ms);
		coat_put_string(out, "policy", policy, strlen(policy));
	}
	coat_put_page(out);
	is_open = coat_session_exchange(session, &batch);
	answer = is_open ? batch.result : session->err.details;
	if (!is_open && !was_out && !batch.in_doubt && session->err.kind == COAT_ERROR_CONNECTION) {
		coat_lock_is_over(session); /* nothing was sent */
	}
	is_open = is_open && coat_take_open(session, answer);
	session->waited_ms = (zend_long)coat_get(answer, "waited_ms", COAT_INT).number;
	if (lock && !session->locked) {
		coat_describe_holder(session, answer);
	}
	return is_open;
}

void coat_set_current(coat_session *session, zend_string *id)
{
	if (!coat_is_current(session, id)) {
		coat_release(session);
		if (session->id[0]) {
			coat_label_set(&session->label, "", 0, false);
		}
	}
	snprintf(session->id, sizeof(session->id), "%s", ZSTR_VAL(id));
	session->is_read = false;
}

zend_execute_data *coat_find_call(const char *function)
{
	zend_execute_data *call = EG(current_execute_data);

	while (call && !(call->func && call->func->type == ZEND_INTERNAL_FUNCTION && call->func->common.function_name &&
					   strcmp(ZSTR_VAL(call->func->common.function_name), function) == 0)) {
		call = call->prev_execute_data;
	}
	return call;
}

/* PHP does not tell the save handler about session_start(['read_and_close' => true]). */
static bool coat_is_read_and_close(void)
{
	zend_execute_data *call = coat_find_call("session_start");
	zval *options = call && ZEND_CALL_NUM_ARGS(call) > 0 ? ZEND_CALL_ARG(call, 1) : NULL;
	zval *option = options && Z_TYPE_P(options) == IS_ARRAY
	                   ? zend_hash_str_find(Z_ARRVAL_P(options), ZEND_STRL("read_and_close"))
	                   : NULL;

	return option && zend_is_true(option);
}

bool coat_open_session(coat_session *session, zend_string *id)
{
	zend_long locking = session->settings.session_locking;
	bool lock = locking == COAT_LOCKING_ON || (locking == COAT_LOCKING_WRITERS && !coat_is_read_and_close());

	coat_set_current(session, id);
	return (!lock || session->token_out || coat_new_token(session)) && coat_send_open(session, lock);
}

static int64_t coat_ttl_ms(zend_long maxlifetime)
{
	return (maxlifetime > 0 ? MIN(maxlifetime, COAT_MAX_LIFETIME_S) : COAT_DEFAULT_LIFETIME_S) * 1000LL;
}

/* Recognizes the encodings of an empty $_SESSION: php, php_serialize, igbinary and msgpack. */
static bool coat_is_empty(zend_string *data)
{
	return ZSTR_LEN(data) == 0 || zend_string_equals_literal(data, "a:0:{}") ||
	       zend_string_equals_literal(data, "\0\0\0\2\x14\0") || zend_string_equals_literal(data, "\x90");
}

bool coat_is_unchanged(const coat_session *session, zend_string *data)
{
	return zend_string_equals(data, session->data) || (ZSTR_LEN(session->data) == 0 && coat_is_empty(data));
}

/* A request that timed out waiting for the lock never merges, nor does a label change. */
static const char *coat_conflict_policy(const coat_session *session)
{
	if (session->settings.session_locking == COAT_LOCKING_OFF) {
		return "overwrite";
	}
	if (session->settings.merge_keys[0] && !session->label.is_new && (session->locked || !session->wants_lock)) {
		return "merge";
	}
	return "reject";
}

typedef struct {
	zend_string *data;
	zend_long maxlifetime;
	bool release;
	bool is_touch;
	/* Also send what the daemon rarely needs: the data of a touch, or the base of a merge. */
	bool is_complete;
} coat_commit;

static void coat_put_commit(coat_buffer *out, const coat_session *session, const coat_commit *commit)
{
	const char *policy = coat_conflict_policy(session);

	coat_put_int(out, "fence", session->fence);
	if (!commit->is_touch || commit->is_complete) {
		coat_put_string(out, "data", ZSTR_VAL(commit->data), ZSTR_LEN(commit->data));
	}
	coat_put_flag(out, "touch", commit->is_touch);
	coat_put_int(out, "ttl_ms", coat_ttl_ms(commit->maxlifetime));
	coat_put_flag(out, "release", commit->release && session->locked);
	if (session->revision != 0) {
		coat_put_int(out, "revision", session->revision);
	}
	if (commit->is_touch) {
		return;
	}
	/* The label belongs to the data: overwriting a concurrent write restores both. */
	coat_put_string(out, "label", session->label.text, session->label.length);
	coat_put_string(out, "on_conflict", policy, strlen(policy));
	if (commit->is_complete) {
		const char *format = zend_ini_string(ZEND_STRL("session.serialize_handler"), 0);

		coat_put_string(out, "base", ZSTR_VAL(session->data), ZSTR_LEN(session->data));
		coat_put_string(out, "format", format, strlen(format));
		coat_put_string(out, "merge_keys", session->settings.merge_keys, strlen(session->settings.merge_keys));
	}
}

/* Returns true if the commit was stored. If it returns false without setting err, the daemon needs
 * a complete commit. */
static bool coat_try_commit(coat_session *session, const coat_commit *commit, coat_error *err)
{
	coat_batch batch;
	coat_buffer *out = coat_session_request(session, &batch, "session.commit", session->id, session->locked, err);
	coat_value stored;

	batch.must_arrive = true;
	coat_put_commit(out, session, commit);
	if (!coat_session_exchange(session, &batch)) {
		return false;
	}
	stored = coat_get(batch.result, "stored", COAT_BOOL);
	if (!stored.type) {
		coat_error_set(err, COAT_ERROR_PROTOCOL, "session.commit: the response has no stored field");
	}
	if (stored.number) {
		session->revision = (zend_long)coat_get(batch.result, "revision", COAT_INT).number;
	}
	return stored.number;
}

bool coat_send_commit(coat_session *session, zend_string *data, zend_long maxlifetime, bool release, coat_error *err)
{
	coat_commit commit = {.data = data, .maxlifetime = maxlifetime, .release = release};
	bool stored;

	if (session->record == COAT_RECORD_ISSUED) {
		session->record = COAT_RECORD_MISSING; /* close must not retry a failed write */
	}
	commit.is_touch = coat_is_unchanged(session, data) && !session->label.is_new;
	commit.is_complete = commit.is_touch && session->record == COAT_RECORD_MISSING;
	if (session->record == COAT_RECORD_COPIED) {
		session->record = COAT_RECORD_STORED; /* the copy stays if this write fails */
	}
	stored = coat_try_commit(session, &commit, err);
	if (!stored && err->kind == COAT_ERROR_NONE) {
		commit.is_complete = true;
		stored = coat_try_commit(session, &commit, err);
	}
	if (release && (stored || err->kind == COAT_ERROR_REFUSED)) {
		coat_lock_is_over(session);
	}
	if (stored) {
		session->record = COAT_RECORD_STORED;
		session->label.is_new = false;
		coat_set_data(session, zend_string_copy(data));
	} else if (err->kind == COAT_ERROR_NONE) {
		coat_error_set(err, COAT_ERROR_INTERNAL, "the daemon did not store the session");
	}
	return stored;
}

bool coat_send_regenerate(coat_session *session, zend_string *new_id, zend_long maxlifetime, coat_error *err)
{
	coat_batch batch;
	coat_buffer *out = coat_session_request(session, &batch, "session.regenerate", session->id, session->locked, err);
	coat_value fence;

	coat_put_string(out, "new_id", ZSTR_VAL(new_id), ZSTR_LEN(new_id));
	coat_put_int(out, "fence", session->fence);
	coat_put_int(out, "revision", session->revision);
	coat_put_int(out, "ttl_ms", coat_ttl_ms(maxlifetime));
	coat_put_flag(out, "keep_old", session->regeneration == COAT_REGENERATE_COPY);
	coat_put_flag(out, "empty", session->regeneration == COAT_REGENERATE_DISCARD);
	if (session->locked) {
		batch.locks = COAT_SESSION_LOCK;
		session->token_out = true;
		coat_put_int(out, "lease_ms", session->settings.lock_lease_ms);
	}
	if (!coat_session_exchange(session, &batch)) {
		return false;
	}
	fence = coat_get(batch.result, "fence", COAT_INT);
	if (!fence.type) {
		coat_error_set(err, COAT_ERROR_PROTOCOL, "session.regenerate: the response has no fencing token");
		return false;
	}
	snprintf(session->id, sizeof(session->id), "%s", ZSTR_VAL(new_id));
	session->fence = (zend_long)fence.number;
	session->revision = (zend_long)coat_get(batch.result, "revision", COAT_INT).number;
	session->record = COAT_RECORD_COPIED;
	if (session->regeneration == COAT_REGENERATE_DISCARD) {
		coat_set_data(session, ZSTR_EMPTY_ALLOC());
	}
	return true;
}
