#include "src/session/session.h"
#include "src/session/trial.h"
#include "php_coatcheck.h"
#include "php_coatcheck_compat.h"
#include "SAPI.h"

/* PHP's default, used if session.gc_maxlifetime is not positive. */
#define COAT_DEFAULT_LIFETIME_S 1440
#define COAT_MAX_LIFETIME_S (100 * 365 * 86400LL)

bool coat_is_current(const coat_session *session, zend_string *id)
{
	return strcmp(session->id, ZSTR_VAL(id)) == 0;
}

static void coat_put_copy(coat_buffer *out, const coat_session *session)
{
	if (session->copy != 0) {
		coat_put_int(out, "copy", session->copy);
	}
}

/* Any session request may wait up to lock_wait for a daemon that is starting. */
static coat_buffer *coat_begin_session_request(const coat_session *session, coat_batch *batch, const char *method,
	const char *id, bool with_token, coat_error *err)
{
	coat_buffer *out;

	coat_batch_begin(batch, coat_connection_get(session->settings.socket), &session->settings, err);
	batch->wait_ms = session->settings.lock_wait_ms;
	out = coat_batch_add(batch, method, strlen(method));
	coat_put_string(out, "id", id, strlen(id));
	if (session->settings.prefix_length > 0) {
		coat_put_string(out, "prefix", session->settings.prefix, session->settings.prefix_length);
	}
	coat_put_string(out, "token", with_token ? session->token : NULL, COAT_TOKEN_LENGTH);
	if (with_token) {
		coat_put_copy(out, session);
	}
	return out;
}

static bool coat_execute_batch(const coat_session *session, coat_batch *batch)
{
	return session->settings.is_trial ? coat_trial_execute(batch) : coat_batch_execute(batch);
}

/* An acquisition that times out is canceled, so its token needs no release. */
static bool coat_execute_session_request(coat_session *session, coat_batch *batch)
{
	coat_execute_batch(session, batch);
	if ((batch->err->kind == COAT_ERROR_TIMEOUT && batch->locks) || batch->err->kind == COAT_ERROR_PROTOCOL) {
		coat_abandon_token(session);
	}
	return batch->err->kind == COAT_ERROR_NONE;
}

void coat_abandon_token(coat_session *session)
{
	if (session->token_active && session->pid == coat_pid) {
		coat_liveness_release(&coat_connection_get(session->settings.socket)->liveness, COAT_SESSION_LOCK);
		session->token_active = false;
	}
}

/* Records that the token is known not to hold a lock. */
static void coat_mark_released(coat_session *session)
{
	if (session->token_active) {
		coat_connection_get(session->settings.socket)->locks &= ~COAT_SESSION_LOCK;
		coat_abandon_token(session);
	}
}

void coat_set_data(coat_session *session, zend_string *data)
{
	if (session->data) {
		zend_string_release(session->data);
	}
	session->data = data;
}

/* Returns the boolean result of a request. On failure, returns false and sets batch->err. */
static bool coat_execute_for_bool(coat_session *session, coat_batch *batch, bool releases_lock)
{
	coat_value result;

	if (!coat_execute_session_request(session, batch)) {
		return false;
	}
	if (releases_lock) {
		coat_mark_released(session);
	}
	if (!coat_read_value(&batch->result, &result) || result.type != COAT_BOOL) {
		coat_error_set(batch->err, COAT_ERROR_PROTOCOL, "%s: the response is not a boolean", batch->method);
		return false;
	}
	return result.number;
}

bool coat_send_exists(coat_session *session, const char *id, coat_error *err)
{
	coat_batch batch;

	coat_begin_session_request(session, &batch, "session.exists", id, false, err);
	return coat_execute_for_bool(session, &batch, false);
}

bool coat_send_destroy(coat_session *session, const char *id, bool release, coat_error *err)
{
	coat_batch batch;

	coat_begin_session_request(session, &batch, "session.destroy", id, release, err);
	coat_execute_for_bool(session, &batch, release);
	return err->kind == COAT_ERROR_NONE;
}

bool coat_confirm_lock(const coat_session *session)
{
	coat_value is_locked;
	coat_batch batch;
	coat_error err;

	if (session->lock != COAT_LOCK_GRANTED || !session->token_active || session->pid != coat_pid) {
		return false;
	}
	coat_begin_session_request(session, &batch, "session.is_locked", session->id, true, &err);
	return coat_execute_batch(session, &batch) && coat_read_value(&batch.result, &is_locked) && is_locked.number;
}

void coat_release_session_lock(coat_session *session)
{
	coat_batch batch;
	coat_error err;

	if (session->token_active && session->pid == coat_pid) {
		coat_begin_session_request(session, &batch, "session.release", session->id, true, &err);
		batch.fail_fast = true; /* a restarted daemon releases abandoned locks itself */
		coat_execute_for_bool(session, &batch, true);
		coat_abandon_token(session);
	}
}

static bool coat_generate_token(coat_session *session)
{
	unsigned char random[COAT_TOKEN_LENGTH / 2];

	if (php_random_bytes_silent(random, sizeof(random)) == FAILURE) {
		coat_error_set(&session->err, COAT_ERROR_INTERNAL, "failed to generate a random lock token");
		return false;
	}
	zend_bin2hex(session->token, random, sizeof(random));
	return true;
}

/* Sets `route` to $_SERVER['COATCHECK_ROUTE'] or the script file. It is never the URL, because paths and
 * queries can contain secrets. */
static void coat_get_route(char route[COAT_ROUTE_MAX + 1])
{
	/* Looking up $_SERVER directly does not populate it for a script that never uses it. */
	zval *server = zend_hash_str_find_deref(&EG(symbol_table), ZEND_STRL("_SERVER"));
	const char *source = SG(request_info).path_translated ? SG(request_info).path_translated : "";
	char *variable = NULL;

	if (server && Z_TYPE_P(server) == IS_ARRAY) {
		zval *name = zend_hash_str_find_deref(Z_ARRVAL_P(server), ZEND_STRL(COAT_ROUTE_VARIABLE));

		source = name && Z_TYPE_P(name) == IS_STRING ? Z_STRVAL_P(name) : source;
	} else {
		variable = sapi_getenv(ZEND_STRL(COAT_ROUTE_VARIABLE));
		source = variable ? variable : source;
	}
	strlcpy(route, source, COAT_ROUTE_MAX + 1);
	if (variable) {
		efree(variable);
	}
}

static void coat_put_route(coat_buffer *out)
{
	char route[COAT_ROUTE_MAX + 1];

	coat_get_route(route);
	coat_put_string(out, "route", route, strlen(route));
}

static void coat_describe_holder(coat_session *session, coat_cursor response)
{
	coat_cursor holder = coat_map_find(response, "holder");
	char sapi[32], route[COAT_ROUTE_MAX + 1];

	if (!holder.pos) {
		/* The daemon reports no holder if the lock has just been released. */
		snprintf(session->holder, sizeof(session->holder), "other requests are ahead in the lock queue");
		return;
	}
	coat_map_copy_string(holder, "sapi", sapi, sizeof(sapi));
	coat_map_copy_string(holder, "route", route, sizeof(route));
	snprintf(session->holder, sizeof(session->holder), "pid " ZEND_LONG_FMT " (%s, %s) has held the lock for %.1f s",
		(zend_long)coat_map_get(holder, "pid", COAT_INT).number, sapi[0] ? sapi : "unknown SAPI",
		route[0] ? route : "unknown script", (double)coat_map_get(holder, "held_ms", COAT_INT).number / 1000);
}

/* Reopening a session in the request that created it must not protect it from eviction. */
static bool coat_was_created_by_request(const coat_session *session)
{
	return strcmp(session->id, COAT_G(created_id)) == 0;
}

static bool coat_handle_open_response(coat_session *session, coat_open_mode mode, coat_cursor result)
{
	coat_value locked = coat_map_get(result, "locked", COAT_BOOL);
	coat_value found = coat_map_get(result, "found", COAT_BOOL);
	coat_value fencing_token = coat_map_get(result, "fencing_token", COAT_INT);
	coat_value data = coat_map_get(result, "data", COAT_STRING);
	coat_value label = coat_map_get(result, "label", COAT_STRING);

	if (!locked.type || !found.type || !fencing_token.type || (found.number && !data.type)) {
		coat_error_set(&session->err, COAT_ERROR_PROTOCOL,
			"session.open: the response is missing locked, found, fencing_token or data");
		return false;
	}
	session->record = found.number ? COAT_RECORD_STORED : COAT_RECORD_MISSING;
	if (!found.number) {
		memcpy(COAT_G(created_id), session->id, sizeof(COAT_G(created_id)));
	} else if (!coat_was_created_by_request(session)) {
		COAT_G(has_read_session) = true;
	}
	if (locked.number) {
		session->lock = COAT_LOCK_GRANTED;
	} else if (mode == COAT_OPEN_READ_ONLY && !coat_map_get(result, "timed_out", COAT_BOOL).number) {
		session->lock = COAT_LOCK_NOT_NEEDED;
	}
	session->revision = (zend_long)coat_map_get(result, "revision", COAT_INT).number;
	session->copy = (zend_long)coat_map_get(result, "copy", COAT_INT).number;
	session->fencing_token = (zend_long)fencing_token.number;
	session->was_ended = coat_map_get(result, "ended", COAT_BOOL).number;
	session->has_base_label = label.type && label.number <= COAT_LABEL_MAX;
	if (session->has_base_label) {
		session->base_label_length = (size_t)label.number;
		memcpy(session->base_label, label.bytes, session->base_label_length);
	}
	if (session->lock != COAT_LOCK_GRANTED) {
		coat_mark_released(session);
	}
	/* The allocation can bail out, so the lock state must be recorded first. */
	coat_set_data(session, zend_string_init_fast(data.bytes, (size_t)data.number));
	session->is_loaded = true;
	return true;
}

bool coat_send_open(coat_session *session, coat_open_mode mode)
{
	bool lock = mode == COAT_OPEN_LOCKED;
	bool may_wait = mode != COAT_OPEN_UNLOCKED;
	const char *policy = coat_lock_failure_name(session->settings.lock_failure);
	bool was_active = session->token_active;
	bool is_open;
	coat_cursor response;
	coat_buffer *out;
	coat_batch batch;

	session->is_loaded = false;
	session->lock = may_wait ? COAT_LOCK_DENIED : COAT_LOCK_NOT_NEEDED;
	session->token_active = was_active || lock;
	session->is_successor = COAT_G(has_read_session);
	if (!was_active) {
		session->copy = 0; /* only its lock holder can read a copy again */
	}
	out = coat_begin_session_request(session, &batch, "session.open", session->id, lock, &session->err);
	if (lock) {
		batch.locks = COAT_SESSION_LOCK;
		if (session->settings.lock_lease_ms != 0) {
			coat_put_int(out, "lease_ms", session->settings.lock_lease_ms);
		}
	}
	if (may_wait) {
		batch.is_interruptible = !session->is_other;
		coat_put_flag(out, "read_only", !lock);
		coat_put_int(out, "wait_ms", session->settings.lock_wait_ms);
		coat_put_string(out, "policy", policy, strlen(policy));
	}
	coat_put_flag(out, "same_request", coat_was_created_by_request(session));
	coat_put_route(out);
	is_open = coat_execute_session_request(session, &batch);
	response = is_open ? batch.result : session->err.details;
	if (!is_open && !was_active && !batch.outcome_unknown && session->err.kind == COAT_ERROR_CONNECTION) {
		coat_mark_released(session); /* nothing was sent */
	}
	if (is_open) {
		is_open = coat_handle_open_response(session, mode, response);
	}
	session->waited_ms = (zend_long)coat_map_get(response, "waited_ms", COAT_INT).number;
	if (session->lock == COAT_LOCK_DENIED) {
		coat_describe_holder(session, response);
	}
	return is_open;
}

void coat_set_current(coat_session *session, zend_string *id)
{
	if (!coat_is_current(session, id)) {
		coat_release_session_lock(session);
	}
	snprintf(session->id, sizeof(session->id), "%s", ZSTR_VAL(id));
	session->is_loaded = false;
}

zend_execute_data *coat_find_call_frame(const char *function)
{
	for (zend_execute_data *call = EG(current_execute_data); call; call = call->prev_execute_data) {
		const zend_function *func = call->func;

		if (func && func->type == ZEND_INTERNAL_FUNCTION && func->common.function_name &&
			strcmp(ZSTR_VAL(func->common.function_name), function) == 0) {
			return call;
		}
	}
	return NULL;
}

/* PHP does not tell the save handler about session_start(['read_and_close' => true]). */
static bool coat_is_read_and_close(void)
{
	zend_execute_data *call = coat_find_call_frame("session_start");
	zval *options, *option;

	if (!call || ZEND_CALL_NUM_ARGS(call) == 0) {
		return false;
	}
	options = ZEND_CALL_ARG(call, 1);
	if (Z_TYPE_P(options) != IS_ARRAY) {
		return false;
	}
	option = zend_hash_str_find(Z_ARRVAL_P(options), ZEND_STRL("read_and_close"));
	return option && zval_get_long(option) != 0; /* as PHP converts it */
}

static coat_open_mode coat_select_open_mode(const coat_session *session)
{
	switch (session->settings.session_locking) {
		case COAT_LOCKING_ON:
			/* A holder must not wait for itself. */
			return !session->token_active && coat_is_read_and_close() ? COAT_OPEN_READ_ONLY : COAT_OPEN_LOCKED;
		case COAT_LOCKING_WRITERS:
			return coat_is_read_and_close() ? COAT_OPEN_UNLOCKED : COAT_OPEN_LOCKED;
		default:
			return COAT_OPEN_UNLOCKED;
	}
}

bool coat_open_session(coat_session *session, zend_string *id)
{
	coat_open_mode mode;

	coat_set_current(session, id);
	mode = coat_select_open_mode(session);
	if (mode == COAT_OPEN_LOCKED && !session->token_active && !coat_generate_token(session)) {
		return false;
	}
	return coat_send_open(session, mode);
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

/* A trial has not waited, and a write to another visitor's session is not based on a read. */
static bool coat_has_timed_out(const coat_session *session)
{
	return session->lock == COAT_LOCK_DENIED && !session->settings.is_trial && !session->is_other;
}

/* With the base of a merge, the daemon can tell which write must give way after a lock timeout. */
static const char *coat_conflict_policy(const coat_session *session)
{
	if (session->settings.session_locking == COAT_LOCKING_OFF) {
		return "overwrite";
	}
	if (session->settings.merge_keys[0] || session->token_active || coat_has_timed_out(session)) {
		return "merge";
	}
	return "reject";
}

typedef struct {
	zend_string *data;
	const zend_string *label; /* may be NULL */
	zend_long maxlifetime;
	const char *conflict_policy;
	bool releases_lock;
	bool is_touch;
	bool is_background; /* the outcome is not needed, so a cluster may respond before it has one */
	/* Also send what the daemon rarely needs: the data of a touch, or the base of a merge. */
	bool full_payload;
} coat_commit;

static void coat_put_commit(coat_buffer *out, const coat_session *session, const coat_commit *commit)
{
	coat_put_int(out, "fencing_token", session->fencing_token);
	if (!commit->is_touch || commit->full_payload) {
		coat_put_string(out, "data", ZSTR_VAL(commit->data), ZSTR_LEN(commit->data));
	}
	coat_put_flag(out, "touch", commit->is_touch);
	coat_put_int(out, "ttl_ms", coat_ttl_ms(commit->maxlifetime));
	coat_put_flag(out, "release", commit->releases_lock && session->lock == COAT_LOCK_GRANTED);
	coat_put_flag(out, "successor", session->is_successor);
	coat_put_flag(out, "background", commit->is_background);
	if (session->lock != COAT_LOCK_GRANTED) {
		coat_put_copy(out, session); /* otherwise it accompanies the token */
	}
	if (commit->label) {
		coat_put_string(out, "label", ZSTR_VAL(commit->label), ZSTR_LEN(commit->label));
	}
	if (session->revision != 0) {
		coat_put_int(out, "revision", session->revision);
	}
	if (commit->is_touch) {
		return;
	}
	coat_put_string(out, "on_conflict", commit->conflict_policy, strlen(commit->conflict_policy));
	if (commit->full_payload) {
		const char *format = zend_ini_string(ZEND_STRL("session.serialize_handler"), 0);

		coat_put_string(out, "base", ZSTR_VAL(session->data), ZSTR_LEN(session->data));
		coat_put_string(out, "format", format, strlen(format));
		coat_put_string(out, "merge_keys", session->settings.merge_keys, strlen(session->settings.merge_keys));
		coat_put_string(out, "label_key", session->settings.label_key, strlen(session->settings.label_key));
		if (session->has_base_label) {
			coat_put_string(out, "base_label", session->base_label, session->base_label_length);
		}
	}
}

/* Returns whether the commit was stored. False without an error means that the daemon needs the
 * full payload. */
static bool coat_try_commit(coat_session *session, const coat_commit *commit, coat_error *err)
{
	coat_batch batch;
	coat_buffer *out = coat_begin_session_request(
		session, &batch, "session.commit", session->id, session->lock == COAT_LOCK_GRANTED, err);
	coat_value stored;

	batch.force_send = true;
	coat_put_commit(out, session, commit);
	if (!coat_execute_session_request(session, &batch)) {
		return false;
	}
	stored = coat_map_get(batch.result, "stored", COAT_BOOL);
	if (!stored.type) {
		coat_error_set(err, COAT_ERROR_PROTOCOL, "session.commit: the response has no stored field");
	}
	if (stored.number) {
		session->revision = (zend_long)coat_map_get(batch.result, "revision", COAT_INT).number;
	}
	return stored.number;
}

/* Reports whether PHP is saving the variables that it has read, although the data differs. That happens
 * if a subclass of SessionHandler encrypts it. */
static bool coat_are_variables_unchanged(const coat_session *session)
{
	zend_string *encoded;
	bool is_unchanged;

	if (session->is_other || !PS(in_save_handler) || !PS(session_vars) || !PS(serializer) ||
		zend_string_equals(PS(session_vars), session->data)) {
		return false;
	}
	if (!Z_ISREF(PS(http_session_vars)) || Z_TYPE_P(Z_REFVAL(PS(http_session_vars))) != IS_ARRAY) {
		return false; /* the script has replaced $_SESSION, which the serializers do not check */
	}
	encoded = PS(serializer)->encode();
	if (!encoded) {
		return ZSTR_LEN(PS(session_vars)) == 0;
	}
	is_unchanged = zend_string_equals(encoded, PS(session_vars));
	zend_string_release(encoded);
	return is_unchanged;
}

/* Repeats a commit for which the daemon has asked for the full payload. */
static bool coat_complete_commit(coat_session *session, coat_commit commit, coat_error *err)
{
	bool stored;

	commit.full_payload = true;
	commit.is_touch = commit.is_touch || coat_are_variables_unchanged(session);
	if (coat_has_timed_out(session) && coat_connection_get(session->settings.socket)->minor_version >= 2) {
		commit.conflict_policy = "merge_after_timeout";
	}
	stored = coat_try_commit(session, &commit, err);
	if (err->kind != COAT_ERROR_TOO_LARGE || commit.is_touch ||
		(!session->token_active && !coat_has_timed_out(session))) {
		return stored;
	}
	/* The base does not fit beside the data, so the lock decides alone. */
	commit.full_payload = false;
	commit.conflict_policy = "reject";
	return coat_try_commit(session, &commit, err);
}

/* The rejection of a touch is ignored. A daemon that has gone may come back as an earlier release. */
static bool coat_may_commit_in_background(const coat_session *session, const coat_commit *commit)
{
	const coat_connection *conn = coat_connection_get(session->settings.socket);

	return commit->is_touch && session->token_active && !session->is_migrating && conn->minor_version >= 2 &&
	       !coat_is_peer_closed(conn->fd);
}

static bool coat_execute_commit(coat_session *session, coat_commit commit, coat_error *err)
{
	bool stored;

	if (session->record == COAT_RECORD_ISSUED) {
		session->record = COAT_RECORD_MISSING; /* close must not retry a failed write */
	}
	commit.is_touch = coat_is_unchanged(session, commit.data);
	commit.full_payload = commit.is_touch && session->record == COAT_RECORD_MISSING;
	commit.is_background = coat_may_commit_in_background(session, &commit);
	stored = coat_try_commit(session, &commit, err);
	if (commit.is_background && err->kind == COAT_ERROR_PROTOCOL) {
		commit.is_background = false; /* the daemon was rolled back while the request was in flight */
		stored = coat_try_commit(session, &commit, err);
	}
	if (!stored && err->kind == COAT_ERROR_NONE) {
		stored = coat_complete_commit(session, commit, err);
	}
	session->was_rejected = err->kind == COAT_ERROR_REFUSED;
	if (commit.releases_lock && (stored || session->was_rejected)) {
		coat_mark_released(session);
	}
	if (stored) {
		session->record = COAT_RECORD_STORED;
		coat_set_data(session, zend_string_copy(commit.data));
	} else if (err->kind == COAT_ERROR_NONE) {
		coat_error_set(err, COAT_ERROR_INTERNAL, "the daemon did not store the session");
	}
	return stored;
}

bool coat_send_commit(
	coat_session *session, zend_string *data, const zend_string *label, zend_long maxlifetime, coat_error *err)
{
	coat_commit commit = {
		.data = data,
		.label = label,
		.maxlifetime = maxlifetime,
		.conflict_policy = coat_conflict_policy(session),
		.releases_lock = true,
	};

	return coat_execute_commit(session, commit, err);
}

bool coat_send_copy(coat_session *session, zend_string *data, zend_long maxlifetime, coat_error *err)
{
	coat_commit commit = {.data = data, .maxlifetime = maxlifetime, .conflict_policy = "reject"};

	return coat_execute_commit(session, commit, err);
}
